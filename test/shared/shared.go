// Package shared finds the reference material (golden files, checkpoints, real images) that some tests compare with.
//
// It owns nothing but the search; it must never be imported outside tests. The folder is named by MPTEST_SHARED, or is the
// folder `shared` beside the repository.
package shared

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Dir returns the folder of reference material, or skips the test when there is none on this machine.
func Dir(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("MPTEST_SHARED"); dir != "" {
		return dir
	}
	at, err := os.Getwd()
	if err != nil {
		t.Fatalf("find working directory: %v", err)
	}
	for {
		dir := filepath.Join(at, "shared")
		if _, err := os.Stat(filepath.Join(dir, "reference.md")); err == nil {
			return dir
		}
		up := filepath.Dir(at)
		if up == at {
			t.Skip("no reference material: set MPTEST_SHARED to the folder that holds it")
		}
		at = up
	}
}

// Tied says that the gradient of the i-th golden image depends on the processor: in its even areas windows of max-pools hold their
// maximum several times, and the last bit of a matrix product decides which pixel gets the gradient. Moving the pixels by 1e-13
// changes the gradients of these images by 0.02 to 5 %, and those of the others not at all.
func Tied(i int) bool { return slices.Contains([]int{0, 2, 6, 7, 9}, i) }
