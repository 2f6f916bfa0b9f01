package training

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// Resuming with a dataset of different classes is rejected, and leaves the run unchanged.
func TestRejectedResumeLeavesRunUnchanged(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	other := filepath.Join(t.TempDir(), "other")
	if code, _, stderr := cmdtest.Run("data", "synth", other, "--classes", "3", "--train-images", "48", "--val-images", "12", "-q"); code != 0 {
		t.Fatal(stderr)
	}
	path := filepath.Join(want.Directory, rundir.JobFile)
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := cmdtest.Run("train", other, "--resume", want.Directory, "--epochs", "3"); code != exitcode.BadInput {
		t.Errorf("with other classes it exited with %d, want %d: %s", code, exitcode.BadInput, stderr)
	}
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("%s was\n%s\nand is\n%s (%v)", path, before, after, err)
	}
	if got := cmdtest.Train(t, "train", "--resume", want.Directory, "--json"); got.SHA256 != want.SHA256 {
		t.Errorf("the resumed run has weights %s, want %s", got.SHA256, want.SHA256)
	}
}

// The summary counts all epochs, so it must say when its time covers only some.
func TestSummaryMarksTimeOfResumedRun(t *testing.T) {
	t.Parallel()
	args := append(cmdtest.TinyTrainArgs(t), "--json=false")
	start := []string{"--epochs", "1", "--name", "first", "--resume", "auto"} // finds nothing to resume
	resume := []string{"--epochs", "2", "--resume", "first"}
	for _, flags := range [][]string{start, resume} {
		code, stdout, stderr := cmdtest.Run(slices.Concat(args, flags)...)
		if code != 0 || strings.Contains(stdout, " since resuming, ") != slices.Equal(flags, resume) {
			t.Fatalf("%v exited with %d:\n%s%s", flags, code, stdout, stderr)
		}
	}
}

func TestResumeReportsNewName(t *testing.T) {
	t.Parallel()
	args := append(cmdtest.TinyTrainArgs(t), "--epochs", "1", "--json=false")
	resume := func(name string, flags ...string) string {
		t.Helper()
		code, stdout, stderr := cmdtest.Run(slices.Concat(args, []string{"--resume", name}, flags)...)
		if code != 0 {
			t.Fatalf("--resume %s %v exited with %d: %s", name, flags, code, stderr)
		}
		return stdout + stderr
	}
	resume("auto", "--name", "first")

	if output := resume("first", "--name", "second"); !strings.Contains(output, "renamed: first -> second") {
		t.Errorf("the new name is not reported:\n%s", output)
	}
	if output := resume("second", "--dry-run"); strings.Contains(output, "renamed") {
		t.Errorf("the run keeps its name, but:\n%s", output)
	}
}

// A run without a checkpoint or coordinator state restarts from the beginning.
func TestResumeWithoutCheckpointRestarts(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	for _, lost := range []string{rundir.CheckpointsFolder, rundir.ClusterFolder} {
		if err := os.RemoveAll(filepath.Join(want.Directory, lost)); err != nil {
			t.Fatal(err)
		}
	}
	if got := cmdtest.Train(t, "train", "--resume", want.Directory, "--json"); got.SHA256 != want.SHA256 {
		t.Errorf("got weights %s, want %s", got.SHA256, want.SHA256)
	}
}

// A killed run resumes in its renamed directory, and writes nothing under the old name.
func TestResumeRenamedRun(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	_, run := interruptTraining(t, append(slices.Clone(args), "--workers", "1"), func(p *process.Process, _ string) { p.Signal(syscall.SIGKILL) }, exitedEarly)
	renamed := filepath.Join(filepath.Dir(run), "renamed")
	if err := os.Rename(run, renamed); err != nil {
		t.Fatal(err)
	}
	if got := cmdtest.Train(t, "train", "--resume", renamed, "--json"); got.SHA256 != want.SHA256 || got.Directory != renamed {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	checkLastEpochLogged(t, renamed, want.Epochs)
	if left, err := os.ReadDir(filepath.Dir(run)); err != nil || len(left) != 1 {
		t.Errorf("got %d run directories, want 1: %v, %v", len(left), left, err)
	}
}

// A power failure may truncate the raft log or fill it with zeros. The run still resumes from its
// checkpoints and records its metrics.
func TestResumeWithCorruptRaftLog(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	for name, damage := range map[string]func(f *os.File) error{
		"cut":   func(f *os.File) error { return f.Truncate(20000) },
		"zeros": func(f *os.File) error { _, err := f.WriteAt(make([]byte, 6*4096), 2*4096); return err },
	} {
		t.Run(name, func(t *testing.T) {
			_, run := interruptTraining(t, append(slices.Clone(args), "--workers", "1"), func(p *process.Process, _ string) { p.Signal(syscall.SIGKILL) }, exitedEarly)
			f, err := os.OpenFile(filepath.Join(run, rundir.ClusterFolder, rundir.RaftFolder, "raft.db"), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(damage(f), f.Close()); err != nil {
				t.Fatal(err)
			}
			if got := cmdtest.Train(t, "train", "--resume", run, "--json"); got.SHA256 != want.SHA256 {
				t.Errorf("got weights %s, want %s", got.SHA256, want.SHA256)
			}
			checkLastEpochLogged(t, run, want.Epochs)
		})
	}
}

// checkLastEpochLogged fails the test unless the run's metrics include its last epoch.
func checkLastEpochLogged(t *testing.T, run string, epochs int) {
	t.Helper()
	f, err := os.Open(filepath.Join(run, rundir.MetricsFile))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	events, err := metrics.Read(f)
	if err != nil || !slices.ContainsFunc(events, func(e metrics.Event) bool { return e.Epoch != nil && e.Epoch.Epoch == epochs }) {
		t.Errorf("the last epoch is not recorded in %s: %d events, %v", run, len(events), err)
	}
}

// A scheduler repeats the same command. --resume auto continues the unfinished run, and starts a
// new one only after it has finished or for a different job.
func TestResumeAuto(t *testing.T) {
	t.Parallel()
	args, runs := cmdtest.ShortTrainArgs(t)
	args = append(args, "--workers", "1", "--resume", "auto")
	want := cmdtest.Train(t, args...)
	_, run := interruptTraining(t, args, func(p *process.Process, _ string) { p.Signal(syscall.SIGTERM) }, exitedEarly)
	sameRuns := append(slices.Clone(args), "--runs", filepath.Dir(run))
	if got := cmdtest.Train(t, sameRuns...); got.Directory != run || got.SHA256 != want.SHA256 {
		t.Errorf("got %+v\nwant %s in %s", got, want.SHA256, run)
	}
	if got := cmdtest.Train(t, sameRuns...); got.Directory == run || got.SHA256 != want.SHA256 {
		t.Errorf("after the run finished: got %+v, want a new run", got)
	}
	if got := cmdtest.Train(t, append(args, "--seed", "5")...); got.SHA256 == want.SHA256 {
		t.Errorf("another seed gives the same weights: %+v", got)
	}
	if all, err := os.ReadDir(runs); err != nil || len(all) != 2 {
		t.Errorf("%v, %v: want two runs", all, err)
	}
}

// If the directory is renamed during training, the run continues under the new name.
func TestRenameDuringTraining(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	want := cmdtest.Train(t, append(args, "--workers", "1")...)
	var renamed string
	_, run := interruptTraining(t, append(slices.Clone(args), "--workers", "1"), func(_ *process.Process, run string) {
		renamed = filepath.Join(filepath.Dir(run), "nice")
		if err := os.Rename(run, renamed); err != nil {
			t.Error(err)
		}
	}, func(p *process.Process) bool {
		return strings.Contains(strings.Join(process.LastLines(p.Log, 100), " "), "was renamed to")
	})
	if last, err := checkpoint.LatestMeta(renamed); err != nil || last.Epoch != want.Epochs {
		t.Errorf("the newest checkpoint is from epoch %d, %v", last.Epoch, err)
	}
	if path, _, err := checkpoint.Best(renamed); err != nil {
		t.Errorf("the best checkpoint: %s, %v", path, err)
	}
	checkLastEpochLogged(t, renamed, want.Epochs)
	if left, err := os.ReadDir(filepath.Dir(run)); err != nil || len(left) != 1 {
		t.Errorf("got %d run directories, want 1: %v, %v", len(left), left, err)
	}
}

// Stopping a run on a full disk reports that no checkpoint was saved, and the update from which it
// would resume.
func TestStopOnFullDiskReportsFailedSave(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"); err != nil {
		t.Skipf("needs permission to mount a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	args, _ := cmdtest.TrainArgs(t, 480)
	for tries := 1; ; tries++ {
		p, run := startTrainingIn(t, filepath.Join(disk, "runs"), append(args, "--workers", "1", "--epochs", "100")...)
		ballast, err := os.Create(filepath.Join(disk, "ballast"))
		if err != nil {
			t.Fatal(err)
		}
		for err = nil; err == nil; {
			_, err = ballast.Write(make([]byte, 4096))
		}
		ballast.Close()
		p.Signal(syscall.SIGTERM)
		<-p.Done
		output := strings.Join(process.LastLines(p.Log, 100), "\n")
		if p.Code == exitcode.Failed && strings.Contains(output, "without saving a checkpoint: no space left on the disk of "+run+"; resume from update") {
			return
		}
		// A checkpoint in progress may already cover the last update, or free enough space for it.
		if tries == 4 || !strings.Contains(output, "stopped on request") {
			t.Fatalf("it exited with %d:\n%s", p.Code, output)
		}
		if err := errors.Join(os.Remove(ballast.Name()), os.RemoveAll(run)); err != nil {
			t.Fatal(err)
		}
	}
}

// Automatic sizes match any run, and explicit ones only a run with the same value.
func TestResumeAutoComparesExplicitOptions(t *testing.T) {
	t.Parallel()
	args := append(cmdtest.TinyTrainArgs(t), "--epochs", "2")
	runs := args[slices.Index(args, "--runs")+1]
	for i, name := range []string{"", "--image-size=32", "--val-size=40", "--mean=0.5"} {
		var planned struct{ Job job.Spec }
		cmdtest.RunJSON(t, &planned, append(args, append(strings.Fields(name), "--dry-run")...)...)
		planned.Job.Series = i + 1 // identifies the run, and is not compared
		text, err := planned.Job.YAML()
		dir := filepath.Join(runs, fmt.Sprint("20260101-000000-run", i))
		if err != nil || os.MkdirAll(dir, 0o755) != nil || os.WriteFile(filepath.Join(dir, rundir.JobFile), text, 0o644) != nil {
			t.Fatal("cannot write a run: ", err)
		}
	}
	for flags, want := range map[string]int{"": 1, "--image-size=32": 2, "--val-size=40": 3, "--mean=0.5": 4, "--image-size=48": 0} {
		var planned struct{ Job job.Spec }
		cmdtest.RunJSON(t, &planned, slices.Concat(args, strings.Fields(flags), []string{"--resume", "auto", "--dry-run"})...)
		if got := planned.Job.Series; got != want {
			t.Errorf("%q finds run %d, want %d", flags, got, want)
		}
	}
}
