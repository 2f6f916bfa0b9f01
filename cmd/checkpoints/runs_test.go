package checkpoints

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/admin/prune"
	"mp/coordinator/files"
	"mp/internal/rundir"
	"mp/test/cmdtest"
)

// writeRunDir creates a minimal run directory whose files were last modified age ago.
func writeRunDir(t *testing.T, runs, name string, age time.Duration) {
	t.Helper()
	dir := filepath.Join(runs, name)
	for _, f := range []string{rundir.ClusterFolder, rundir.CheckpointsFolder} {
		if err := os.MkdirAll(filepath.Join(dir, f), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for f, content := range map[string]string{rundir.JobFile: "", rundir.EventsFile: "", rundir.RunFile: `{"version": 2, "uid": "a"}`} {
		path := filepath.Join(dir, f)
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, time.Now().Add(-age), time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRunsAreRemovedOnlyWithYes(t *testing.T) {
	runs := t.TempDir()
	writeRunDir(t, runs, "old", 48*time.Hour)
	writeRunDir(t, runs, "new", time.Hour)
	writeRunDir(t, runs, "trains", 48*time.Hour)
	if err := os.Mkdir(filepath.Join(runs, "photos"), 0o755); err != nil { // not a run
		t.Fatal(err)
	}
	locked, err := os.Open(filepath.Join(runs, "trains"))
	if err == nil {
		err = syscall.Flock(int(locked.Fd()), syscall.LOCK_SH)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer locked.Close()
	checkEntries := func(want string) {
		t.Helper()
		entries, err := os.ReadDir(runs)
		var names []string
		for _, e := range entries {
			names = append(names, e.Name())
		}
		if got := strings.Join(names, " "); err != nil || got != want {
			t.Errorf("directory contains %s, want %s (%v)", got, want, err)
		}
	}
	runCommand := func(wantCode int, args ...string) (r prune.RunList) {
		t.Helper()
		code, stdout, stderr := cmdtest.Run(append([]string{"runs", "--runs", runs, "--json"}, args...)...)
		if code != wantCode {
			t.Fatalf("mp runs %v exited with %d: %s", args, code, stderr)
		}
		if code == 0 {
			if err := json.Unmarshal([]byte(stdout), &r); err != nil {
				t.Fatal(err)
			}
		}
		return r
	}
	if r := runCommand(0); len(r.Runs) != 3 || len(r.Removed) != 0 || r.Runs[0].Name != "new" || r.Runs[0].Bytes == 0 {
		t.Errorf("the runs are %+v", r)
	}
	if r := runCommand(0, "--older-than", "24h"); len(r.Removed) != 1 || r.Removed[0].Name != "old" {
		t.Errorf("--older-than 24h selects %+v, want only the old run", r.Removed)
	}
	checkEntries("new old photos trains")
	runCommand(0, "--older-than", "24h", "--yes")
	checkEntries("new photos trains")
	runCommand(64, "--remove", "trains", "--yes")
	runCommand(64, "--remove", "photos", "--yes")
	runCommand(64, "--remove", "nothing")
	runCommand(0, "--remove", "new", "--yes")
	checkEntries("photos trains")
	if _, stdout, _ := cmdtest.Run("runs", "--runs", runs); !strings.Contains(stdout, "trains") || !strings.Contains(stdout, "in use") {
		t.Errorf("the table is %q", stdout)
	}
}

func TestRemovalOfAClustersRuns(t *testing.T) {
	runs := t.TempDir()
	fetched := cmdtest.Train(t, append(cmdtest.TinyTrainArgs(t), "--epochs", "1", "--runs", runs)...).Directory
	if err := os.RemoveAll(filepath.Join(fetched, rundir.ClusterFolder)); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := cmdtest.Run("runs", "--runs", runs, "--remove", fetched, "--yes"); code != 0 {
		t.Errorf("removing the new copy of a finished job exited with %d: %s", code, stderr)
	}

	writeRunDir(t, runs, "kept", 48*time.Hour)
	kept := filepath.Join(runs, "kept")
	if err := errors.Join(os.Remove(filepath.Join(kept, rundir.ClusterFolder)), os.Mkdir(files.SharedDir(runs), 0o700)); err != nil {
		t.Fatal(err)
	}
	_, _, stderr := cmdtest.Run("runs", "--runs", runs, "--older-than", "24h", "--yes")
	cmdtest.WantAll(t, stderr, "a coordinator keeps it")
	if _, err := os.Stat(kept); err != nil {
		t.Error(err)
	}
}

func TestRemovalExplainsAFolderThatIsNoRun(t *testing.T) {
	runs := t.TempDir()
	if err := os.Mkdir(filepath.Join(runs, "20260102-030405-attack"), 0o755); err != nil {
		t.Fatal(err)
	}
	_, _, stderr := cmdtest.Run("runs", "--runs", runs, "--remove", "20260102-030405-attack")
	cmdtest.WantAll(t, stderr, "is not a training run", "mp jobs remove")
}
