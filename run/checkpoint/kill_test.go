package checkpoint

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/test/testutil"
)

// writeForever is the subprocess that TestKilledWriter kills. Like a run, it writes checkpoints,
// updates the pointers and prunes.
func writeForever(dir string) error {
	for n := 1; ; n++ {
		path, err := Write(dir, fmt.Sprintf("update-%06d", n), sampleState(float32(n)))
		if err != nil {
			return err
		}
		if err := errors.Join(SetLatest(dir, filepath.Base(path)), SetBest(dir, filepath.Base(path))); err != nil {
			return err
		}
		if _, err := Prune(dir, 2); err != nil {
			return err
		}
	}
}

// A writer that is killed at any point leaves a readable run, and Prune removes all its temporary
// files.
func TestKilledWriter(t *testing.T) {
	const variable = "MPTEST_WRITE_FOR_EVER"
	if dir := os.Getenv(variable); dir != "" {
		t.Fatal(writeForever(dir))
	}
	run := t.TempDir()
	dir := filepath.Join(run, rundir.CheckpointsFolder)
	rounds, interrupted := 12, 0
	for round := range rounds {
		c := exec.Command(os.Args[0], "-test.run=^TestKilledWriter$")
		c.Env = append(os.Environ(), variable+"="+dir)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		hasPointers := func() bool {
			return fspath.Exists(filepath.Join(dir, LatestFile)) && fspath.Exists(filepath.Join(dir, BestFile))
		}
		testutil.WaitUntil(t, "the writer has written both pointers", hasPointers)
		time.Sleep(time.Duration(20+7*round) * time.Millisecond)
		if err := c.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		c.Wait()
		if strings.Contains(listDir(t, dir), temporaryPrefix) {
			interrupted++
		}
		if _, err := Read(run); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		for what, choose := range map[string]func(string) (string, []error, error){"latest": Latest, "best": Best} {
			if path, broken, err := choose(run); err != nil || len(broken) > 0 {
				t.Fatalf("round %d: %s is %s, %v, %v, want a valid checkpoint", round, what, path, broken, err)
			}
		}
	}
	if _, err := Prune(dir, 1); err != nil {
		t.Fatal(err)
	}
	if left := listDir(t, dir); strings.Contains(left, temporaryPrefix) || strings.Contains(left, removingPrefix) {
		t.Errorf("after pruning the directory contains %q", left)
	}
	t.Logf("%d of %d kills were in the middle of a write", interrupted, rounds)
}
