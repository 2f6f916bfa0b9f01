package checkpoints

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/app/admin/prune"
	"mp/app/eval"
	"mp/app/launch"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
)

func listCheckpointFiles(t *testing.T, run, name string) []string {
	t.Helper()
	paths, err := glob.In(run, rundir.CheckpointsFolder+"/*/"+name)
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSlimming(t *testing.T) {
	t.Parallel()
	train := cmdtest.TinyTrainArgs(t)
	run := cmdtest.Train(t, append(train, "--epochs=3", "--ema=0.5", "--name=a")...).Directory
	runs := filepath.Dir(run)
	evaluateLast := func() (r eval.Result) {
		cmdtest.RunJSON(t, &r, "evaluate", run, "--weights=last", "--threads=1")
		return r
	}
	hashInputs := launch.Plan{Spec: job.Spec{Init: run}}.HashInputs
	wantRefusal := func(t *testing.T, reason string, args ...string) {
		t.Helper()
		code, _, stderr := cmdtest.Run(args...)
		if code != exitcode.BadInput {
			t.Errorf("%v exited with %d, want %d", args, code, exitcode.BadInput)
		}
		cmdtest.WantAll(t, stderr, reason)
	}
	slim := []string{"runs", "--runs", runs, "--slim", "a", "--yes"}
	before := evaluateLast()
	inputsBefore := hashInputs()
	optimizers := listCheckpointFiles(t, run, "optimizer.safetensors")
	last := optimizers[len(optimizers)-1]
	optimizer, err := os.ReadFile(last)
	must(t, err)

	t.Run("dry run", func(t *testing.T) {
		_, stdout, _ := cmdtest.Run("runs", "--runs", runs, "--slim", "a")
		cmdtest.WantAll(t, stdout, filepath.Base(filepath.Dir(optimizers[0])), "add --yes", "Lost: --resume")
	})
	t.Run("active run", func(t *testing.T) {
		lock, err := checkpoint.Lock(run)
		must(t, err)
		defer lock.Close()
		wantRefusal(t, "still active", slim...)
	})
	t.Run("unfinished run", func(t *testing.T) {
		log := filepath.Join(run, rundir.EventsFile)
		must(t, os.Rename(log, log+".away"))
		wantRefusal(t, "has not finished", slim...)
		must(t, os.Rename(log+".away", log))
	})
	t.Run("damaged last checkpoint", func(t *testing.T) {
		must(t, os.Truncate(last, 8))
		wantRefusal(t, "nothing was removed", slim...)
		must(t, os.WriteFile(last, optimizer, 0o644))
	})
	if got := listCheckpointFiles(t, run, "optimizer.safetensors"); !slices.Equal(got, optimizers) {
		t.Fatalf("got %q before slimming, want %q", got, optimizers)
	}

	must(t, os.Chmod(last, 0o604))
	var list prune.RunList
	cmdtest.RunJSON(t, &list, slim...)
	if len(list.Slimmed) != 1 {
		t.Fatalf("slimmed %v, want one run", list.Slimmed)
	}
	t.Run("interrupted before the last deletion", func(t *testing.T) {
		must(t, os.WriteFile(last, optimizer, 0o644))
		cmdtest.RunJSON(t, &list, "runs", "--runs", runs, "--slim", prune.Finished, "--yes")
	})
	t.Run("files", func(t *testing.T) {
		if got := listCheckpointFiles(t, run, "optimizer.safetensors"); len(got) > 0 {
			t.Errorf("%q remain", got)
		}
		if got := listCheckpointFiles(t, run, "model.safetensors"); len(got) != 2 {
			t.Errorf("got %q, want the best and the last weights", got)
		}
	})
	t.Run("the EMA is as readable as the optimizer state was", func(t *testing.T) {
		info, err := os.Stat(filepath.Join(filepath.Dir(last), "ema.safetensors"))
		must(t, err)
		if got := info.Mode().Perm(); got != 0o604 {
			t.Errorf("got the mode %o, want 604", got)
		}
	})
	t.Run("results", func(t *testing.T) {
		checkResults(t, "current evaluation", run)
		if after := evaluateLast(); after.Loss != before.Loss {
			t.Errorf("got a loss of %g, want %g", after.Loss, before.Loss)
		}
		if got := hashInputs(); !slices.Equal(got, inputsBefore) {
			t.Errorf("a grid identifies the weights by %q, want %q", got, inputsBefore)
		}
	})
	t.Run("resume", func(t *testing.T) {
		for _, path := range []string{run, filepath.Dir(last), filepath.Dir(optimizers[0])} {
			wantRefusal(t, "mp runs --slim", "train", "--resume", path, "--epochs=4")
		}
	})
	t.Run("verify", func(t *testing.T) {
		code, v, problems := cmdtest.Verify(t, run)
		if code != exitcode.Done {
			t.Fatalf("exited with %d: %s", code, problems)
		}
		cmdtest.WantAll(t, v.Unchecked[0], "mp runs --slim")
	})
	t.Run("removal", func(t *testing.T) {
		cmdtest.RunJSON(t, &list, "runs", "--runs", runs, "--remove", "a", "--yes")
		if _, err := os.Stat(run); err == nil {
			t.Error("the run remains")
		}
	})
}
