package checkpoint

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/rundir"
)

// newRunAtUpdate creates a run named "run" whose latest checkpoint is at the given update.
func newRunAtUpdate(t *testing.T, owner RunInfo, update int) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "run")
	if err := SetOwner(dir, owner); err != nil {
		t.Fatal(err)
	}
	s, name := sampleState(1), fmt.Sprintf("update-%08d", update)
	s.Meta.Step, s.Meta.Epoch, s.Meta.JobUID = update, update/10, owner.UID
	mustWrite(t, filepath.Join(dir, rundir.CheckpointsFolder), name, s)
	if err := SetLatest(filepath.Join(dir, rundir.CheckpointsFolder), name); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestClaim(t *testing.T) {
	mine := RunInfo{UID: "mine"}
	for _, c := range []struct {
		name    string
		prepare func(dir string) error
		job     RunInfo
		update  int
		want    error
	}{
		{name: "same state", job: mine, update: 20},
		{name: "newer state", job: mine, update: 30},
		{name: "successor", job: RunInfo{UID: "next"}.WithPredecessor(mine), update: 20},
		{name: "older state", job: mine, update: 10, want: ErrNewerState},
		{name: "other job", job: RunInfo{UID: "other"}, update: 30, want: ErrOtherRun},
		{name: "continued locally", job: mine, update: 30, want: ErrOtherRun, prepare: func(dir string) error {
			return os.Mkdir(filepath.Join(dir, rundir.ClusterFolder), 0o755)
		}},
		{name: "live writer", job: mine, update: 30, want: ErrInUse, prepare: func(dir string) error {
			lock, err := LockShared(dir)
			t.Cleanup(func() { lock.Close() })
			return err
		}},
		{name: "later version", job: mine, update: 30, want: ErrRunVersion, prepare: func(dir string) error {
			return os.WriteFile(filepath.Join(dir, rundir.RunFile), []byte(`{"version": 3, "uid": {}}`), 0o644)
		}},
	} {
		dir := newRunAtUpdate(t, mine, 20)
		if c.prepare != nil {
			if err := c.prepare(dir); err != nil {
				t.Fatal(err)
			}
		}
		before, _ := os.ReadFile(filepath.Join(dir, rundir.RunFile))
		lock, err := Claim(dir, c.job, Progress{Latest: c.update})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
		if after, _ := os.ReadFile(filepath.Join(dir, rundir.RunFile)); err != nil && string(after) != string(before) {
			t.Errorf("%s: the rejected claim changed %s to %s", c.name, rundir.RunFile, after)
		}
		if err == nil && !IsLocked(dir) {
			t.Errorf("%s: the claimed directory is not locked", c.name)
		}
		lock.Close()
	}
}

// The best checkpoint is saved separately, so two copies of a run can differ only in it.
func TestClaimKeepsANewerBestCheckpoint(t *testing.T) {
	mine := RunInfo{UID: "mine"}
	for _, c := range []struct {
		name     string
		progress Progress
		want     error
	}{
		{name: "same best", progress: Progress{Latest: 20, Best: 10}},
		{name: "newer best", progress: Progress{Latest: 20, Best: 20}},
		{name: "older best", progress: Progress{Latest: 20, Best: 5}, want: ErrNewerState},
		{name: "no best", progress: Progress{Latest: 20}, want: ErrNewerState},
		{name: "older best of a newer state", progress: Progress{Latest: 30, Best: 5}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := newRunAtUpdate(t, mine, 20)
			checkpoints := filepath.Join(dir, rundir.CheckpointsFolder)
			best := sampleState(2)
			best.Meta.Step = 10
			mustWrite(t, checkpoints, "best-10", best)
			if err := SetBest(checkpoints, "best-10"); err != nil {
				t.Fatal(err)
			}

			lock, err := Claim(dir, mine, c.progress)
			if !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			lock.Close()
		})
	}
}

func TestManifestChecksumExcludesJobUID(t *testing.T) {
	path, _, err := Latest(newRunAtUpdate(t, RunInfo{UID: "mine"}, 20))
	if err != nil || JobUIDOf(path) != "mine" {
		t.Fatalf("got the job %q, %v", JobUIDOf(path), err)
	}
	// Readers that do not know the field compute the checksum without it.
	if err := replaceInFile(filepath.Join(path, ManifestFile), `"job_uid"`, `"unknown"`); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(path); err != nil {
		t.Error(err)
	}
}

func TestCopiesBelongToOneRun(t *testing.T) {
	first := RunInfo{UID: "first"}
	for _, c := range []struct {
		name   string
		job    RunInfo
		update int
		want   error
	}{
		{"same job", first, 30, nil},
		{"successor", RunInfo{UID: "next"}.WithPredecessor(first), 30, nil},
		{"another run with that name", RunInfo{UID: "other"}, 30, ErrOtherRun},
		{"stale copy of the run", first, 10, ErrNewerState},
	} {
		store := t.TempDir()
		if _, err := NewCopies(NewFolder(store)).Sync(t.Context(), newRunAtUpdate(t, first, 20), 1); err != nil {
			t.Fatal(err)
		}
		_, err := NewCopies(NewFolder(store)).Sync(t.Context(), newRunAtUpdate(t, c.job, c.update), 1)
		wantUpdate, wantUID := c.update, c.job.UID
		if c.want != nil {
			wantUpdate, wantUID = 20, first.UID
		}
		restored := filepath.Join(t.TempDir(), "run")
		name, _, restoreErr := NewCopies(NewFolder(store)).Restore(t.Context(), "run", restored)
		owner, _ := ReadRunInfo(restored)
		restoredExpected := restoreErr == nil && strings.HasSuffix(name, fmt.Sprint(wantUpdate)) && owner.UID == wantUID
		if !errors.Is(err, c.want) || !restoredExpected {
			t.Errorf("%s: got %v, then %s of %q (%v); want %v, then update %d of %q",
				c.name, err, name, owner.UID, restoreErr, c.want, wantUpdate, wantUID)
		}
	}
}
