// Package testenv decides which tests run here: it marks long tests, and finds the tools that tests
// need. It must never be imported outside tests.
package testenv

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// IsLong reports whether long tests run, which MPTEST_LONG=1 requests. A test may use it to add cases.
func IsLong() bool { return isEnabled("MPTEST_LONG") }

// Long skips a test or subtest that only the nightly run has time for. The only test of a promise
// must not be marked.
func Long(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skip("long test: set MPTEST_LONG=1")
	}
}

// Require skips the test unless a tool is available. In CI it fails the test instead, so that a
// broken installation cannot remove checks. need names the tool and how to install it.
func Require(t testing.TB, available bool, need string) {
	t.Helper()
	switch {
	case available:
	case isEnabled("CI"):
		t.Fatalf("CI must provide %s", need)
	default:
		t.Skipf("needs %s", need)
	}
}

// Python returns an interpreter with the torch that mp is linked against. See Require.
func Python(t testing.TB) string {
	t.Helper()
	return Built(t, "build/venv/bin/python", "venv")
}

// PeersPython returns an interpreter that also has timm, transformers, onnxruntime and scikit-learn.
// See Require.
func PeersPython(t testing.TB) string {
	t.Helper()
	return Built(t, "build/pretrained/bin/python", "peers")
}

// Built returns the absolute path of a file that a target of make creates. name is relative to the
// repository. See Require.
func Built(t testing.TB, name, target string) string {
	t.Helper()
	path := filepath.Join(Root(t), name)
	_, err := os.Stat(path)
	Require(t, err == nil, name+": run make "+target)
	return path
}

// packageDir is recorded at the start, because tests change the working directory.
var packageDir, errPackageDir = os.Getwd()

// Root returns the absolute path of the repository.
func Root(t testing.TB) string {
	t.Helper()
	if errPackageDir != nil {
		t.Fatalf("find the working directory: %v", errPackageDir)
	}
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	Require(t, false, "the repository: run the test in its package's directory")
	return ""
}

func isEnabled(variable string) bool {
	enabled, _ := strconv.ParseBool(os.Getenv(variable))
	return enabled
}
