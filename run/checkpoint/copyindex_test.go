package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/rundir"
)

func TestRestoreChecksInputsAndLogs(t *testing.T) {
	dir, store := newRunAtUpdate(t, RunInfo{UID: "a", Job: "job-1"}, 20), NewFolder(t.TempDir())
	put := func(to Store, key, text string) {
		if err := to.Put(t.Context(), key, strings.NewReader(text), int64(len(text))); err != nil {
			t.Fatal(err)
		}
	}
	want := map[string]string{"inputs/intact": "content", "inputs/altered": "", rundir.EventsFile: "content", "notes.txt": ""}
	for p := range want {
		put(NewFolder(dir), p, "content")
	}
	if _, err := NewCopies(store).Sync(t.Context(), dir, 1); err != nil {
		t.Fatal(err)
	}
	put(store, "run/inputs/altered", "CONTENT")
	put(store, "run/"+rundir.EventsFile, "content, and more from a writer that was killed before the index")
	restored := filepath.Join(t.TempDir(), "restored")
	_, skipped, err := NewCopies(store).Restore(t.Context(), "run", restored)
	if err != nil || len(skipped) != 1 || !strings.Contains(skipped[0].Error(), "inputs/altered") {
		t.Errorf("got %v, %v; want a report of only the altered input", skipped, err)
	}
	for p, text := range want {
		if got, _ := os.ReadFile(filepath.Join(restored, p)); string(got) != text {
			t.Errorf("%s: got %q, want %q", p, got, text)
		}
	}
}

func TestRestoreReportsLostPointerAndIndex(t *testing.T) {
	for name, c := range map[string]struct {
		remove, empty string
		wantReport    string
		hasBest       bool
	}{
		"deleted pointer": {remove: "checkpoints/best", wantReport: "using best-00000010", hasBest: true},
		"empty pointer":   {empty: "checkpoints/best", wantReport: "using best-00000010", hasBest: true},
		"deleted target":  {remove: "checkpoints/best-00000010", wantReport: "it names best-00000010"},
		"deleted index":   {remove: indexFile, wantReport: indexFile, hasBest: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
			putFiles(t, dir, rundir.EventsFile)
			mustWrite(t, checkpointsDir(dir), "best-00000010", &State{Model: sampleState(2).Model})
			copies := t.TempDir()
			err := SetBest(checkpointsDir(dir), "best-00000010")
			_, syncErr := NewCopies(NewFolder(copies)).Sync(t.Context(), dir, 1)
			err = errors.Join(err, syncErr, os.RemoveAll(filepath.Join(copies, "run", cmp.Or(c.remove, c.empty))))
			if c.empty != "" {
				err = errors.Join(err, os.WriteFile(filepath.Join(copies, "run", c.empty), nil, 0o644))
			}
			if err != nil {
				t.Fatal(err)
			}

			restored := filepath.Join(t.TempDir(), "restored")
			_, skipped, err := NewCopies(NewFolder(copies)).Restore(t.Context(), "run", restored)
			if err != nil {
				t.Fatal(err)
			}
			if len(skipped) != 1 || !strings.Contains(skipped[0].Error(), c.wantReport) {
				t.Errorf("got the reports %v, want one with %q", skipped, c.wantReport)
			}
			if _, err := readPointer(checkpointsDir(restored), BestFile); (err == nil) != c.hasBest {
				t.Errorf("the best checkpoint: got %v, want it to exist: %t", err, c.hasBest)
			}
		})
	}
}

func TestShorterLogReplacesItsCopyUnlessItLostLines(t *testing.T) {
	const first = "time 1.25\ntime 2.25\n"
	for log, want := range map[string]string{"time 1\ntime 2\n": "time 1\ntime 2\n", "time 1.25\ntime 2": first} {
		dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
		copies := t.TempDir()
		for _, text := range []string{first, log} {
			c := NewCopies(NewFolder(copies))
			writeErr := os.WriteFile(filepath.Join(dir, rundir.MetricsFile), []byte(text), 0o644)
			_, err := c.Sync(t.Context(), dir, 1)
			if err := errors.Join(writeErr, err, c.SyncRest(t.Context(), dir)); err != nil {
				t.Fatal(err)
			}
		}
		if got, _ := os.ReadFile(filepath.Join(copies, "run", rundir.MetricsFile)); string(got) != want {
			t.Errorf("after %q the copy has %q, want %q", log, got, want)
		}
	}
}

func TestFailedCopyNamesItsCheckpoint(t *testing.T) {
	dir := newRunAtUpdate(t, RunInfo{UID: "a", Job: "job-1"}, 20)
	_, err := NewCopies(NewFolder(filepath.Join(dir, rundir.RunFile))).Sync(t.Context(), dir, 1)
	if err == nil || !strings.Contains(err.Error(), "run/checkpoints/update-") {
		t.Errorf("got %v, want an error with the checkpoint's name", err)
	}
}

func TestCopiesSurviveDamagedRunFile(t *testing.T) {
	for _, damaged := range []string{"", `{"version": 2, "ui`, `{"version": 2, "uid": "` + "\x9e" + `"}`} {
		dir, copies := newRunAtUpdate(t, RunInfo{UID: "a", Job: "job-1"}, 20), t.TempDir()
		sync := func(dir string) error {
			_, err := NewCopies(NewFolder(copies)).Sync(t.Context(), dir, 1)
			return err
		}
		if err := errors.Join(sync(dir), os.WriteFile(filepath.Join(copies, "run", rundir.RunFile), []byte(damaged), 0o644)); err != nil {
			t.Fatal(err)
		}
		restored := filepath.Join(t.TempDir(), "restored")
		_, _, err := NewCopies(NewFolder(copies)).Restore(t.Context(), "run", restored)
		if owner, _ := ReadRunInfo(restored); err != nil || owner.UID != "a" {
			t.Errorf("%q: restored a run of %+v with the error %v, want one of job a", damaged, owner, err)
		}
		if err := sync(newRunAtUpdate(t, RunInfo{UID: "b"}, 30)); !errors.Is(err, ErrOtherRun) {
			t.Errorf("%q: another run got %v, want %v", damaged, err, ErrOtherRun)
		}
		err = sync(dir)
		if owner, _ := ReadRunInfo(filepath.Join(copies, "run")); err != nil || owner.Job != "job-1" {
			t.Errorf("%q: got the owner %+v and the error %v, want a repaired file", damaged, owner, err)
		}
	}
}

// hookedStore calls beforeGet before each download.
type hookedStore struct {
	Store
	beforeGet func(key string)
}

func (s hookedStore) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	s.beforeGet(key)
	return s.Store.Get(ctx, key)
}

func TestRestoreCreatesNoRunAfterAFailedSync(t *testing.T) {
	store := NewFolder(t.TempDir())
	if _, err := NewCopies(store).Sync(t.Context(), newRunAtUpdate(t, RunInfo{UID: "a"}, 20), 1); err != nil {
		t.Fatal(err)
	}

	// The job file is requested last. A dangling link in place of the download can be renamed, but not synced.
	parent := t.TempDir()
	breakDownload := func(key string) {
		if key != "run/"+rundir.JobFile {
			return
		}
		downloads, _ := filepath.Glob(filepath.Join(parent, temporaryPrefix+"*"))
		for _, dir := range downloads {
			if err := errors.Join(os.RemoveAll(dir), os.Symlink("missing", dir)); err != nil {
				t.Fatal(err)
			}
		}
	}
	restored := filepath.Join(parent, "restored")
	if _, _, err := NewCopies(hookedStore{Store: store, beforeGet: breakDownload}).Restore(t.Context(), "run", restored); err == nil {
		t.Fatal("got no error, want that of the sync")
	}

	if _, _, err := NewCopies(store).Restore(t.Context(), "run", restored); err != nil {
		t.Errorf("second attempt: %v", err)
	}
}

// putFiles writes files whose content is their path.
func putFiles(t *testing.T, dir string, paths ...string) {
	t.Helper()
	for _, p := range paths {
		if err := NewFolder(dir).Put(t.Context(), p, strings.NewReader(p), int64(len(p))); err != nil {
			t.Fatal(err)
		}
	}
}

// wantFiles checks that a run's copy in the folder copies, and its restore, consist of the given files.
func wantFiles(t *testing.T, copies string, want []string) {
	t.Helper()
	restored := filepath.Join(t.TempDir(), "restored")
	if _, skipped, err := NewCopies(NewFolder(copies)).Restore(t.Context(), "run", restored); err != nil || len(skipped) > 0 {
		t.Fatal(skipped, err)
	}
	for _, dir := range []string{filepath.Join(copies, "run"), restored} {
		if got, _ := rundir.List(os.DirFS(dir)); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
}

func TestEachCheckpointCopiesTheCompleteRun(t *testing.T) {
	dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
	others := []string{rundir.MetricsFile, rundir.RecordPath(strings.Repeat("0", 64)), "tb/val/events.1", "pictures/1.png"}
	putFiles(t, dir, others...)

	copies := t.TempDir()
	if _, err := NewCopies(NewFolder(copies)).Sync(t.Context(), dir, 1); err != nil {
		t.Fatal(err)
	}
	wantFiles(t, copies, append([]string{rundir.RunFile}, others...))
}

func TestRebuiltCurvesReplaceTheirCopy(t *testing.T) {
	copies := t.TempDir()
	for _, curves := range [][]string{{"tb/train/events.1", "tb/val/events.1"}, {"tb/val/events.2", "tb/val/events.3"}} {
		dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
		putFiles(t, dir, curves...)
		c := NewCopies(NewFolder(copies))
		if _, err := c.Sync(t.Context(), dir, 1); err != nil {
			t.Fatal(err)
		}
		if err := c.SyncRest(t.Context(), dir); err != nil {
			t.Fatal(err)
		}
	}
	// The second coordinator has nothing to replace the training curves with.
	wantFiles(t, copies, []string{rundir.RunFile, "tb/train/events.1", "tb/val/events.2", "tb/val/events.3"})
}

func TestOnlyTheLatestStateOfTheSameJobIsRestored(t *testing.T) {
	c := NewCopies(NewFolder(t.TempDir()))
	dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
	if _, err := c.Sync(t.Context(), dir, 1); err != nil {
		t.Fatal(err)
	}
	if !c.IsRestored(t.Context(), "run", dir) {
		t.Error("the copied run does not count as restored")
	}
	for name, other := range map[string]string{
		"older":     newRunAtUpdate(t, RunInfo{UID: "a"}, 10),
		"newer":     newRunAtUpdate(t, RunInfo{UID: "a"}, 30),
		"other job": newRunAtUpdate(t, RunInfo{UID: "b"}, 20),
		"no run":    t.TempDir(),
	} {
		if c.IsRestored(t.Context(), "run", other) {
			t.Errorf("%s: counts as restored", name)
		}
	}
}

func TestEmptiedStoreGetsTheCompleteRunAgain(t *testing.T) {
	dir := newRunAtUpdate(t, RunInfo{UID: "a"}, 20)
	putFiles(t, dir, "inputs/split", rundir.EventsFile)
	checkpoints := filepath.Join(dir, rundir.CheckpointsFolder)
	if err := SetBest(checkpoints, "update-00000020"); err != nil {
		t.Fatal(err)
	}
	folder := t.TempDir()
	copies := NewCopies(NewFolder(folder))
	if _, err := copies.Sync(t.Context(), dir, 1); err != nil {
		t.Fatal(err)
	}

	later := sampleState(2)
	later.Meta.Step = 30
	later.Meta.JobUID = "a"
	mustWrite(t, checkpoints, "update-00000030", later)
	if err := errors.Join(SetLatest(checkpoints, "update-00000030"), os.RemoveAll(filepath.Join(folder, "run"))); err != nil {
		t.Fatal(err)
	}
	if _, err := copies.Sync(t.Context(), dir, 1); err != nil {
		t.Fatal(err)
	}
	want, _ := rundir.List(os.DirFS(dir))
	wantFiles(t, folder, want)
	if _, err := FindBestOf(filepath.Join(folder, "run")); err != nil {
		t.Errorf("the copy lacks the best checkpoint: %v", err)
	}
}
