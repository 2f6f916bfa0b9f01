package cmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// arithmeticWarning is part of what a run prints when it resumes with another arithmetic revision.
const arithmeticWarning = "continues with this version's arithmetic"

// checkNotReplayed requires that mp verify finds no fault in a release's run, and does not report it as verified.
func checkNotReplayed(t *testing.T, dir string) {
	t.Helper()
	code, _, stderr := cmdtest.Run("verify", dir, "--all")
	if code != exitcode.BadInput {
		t.Errorf("mp verify %s exited with %d, want %d: %s", dir, code, exitcode.BadInput, stderr)
	}
	cmdtest.WantAll(t, stderr, "has consistent logs and checkpoints")
	if start := metrics.LastStart(dir); start.Arithmetic != "" { // otherwise no version can replay it
		cmdtest.WantAll(t, stderr, "mp "+start.Version)
	}
	if _, err := os.Stat(filepath.Join(dir, rundir.VerifyFile)); err == nil {
		t.Errorf("mp verify %s stored a result", dir)
	}
}

// resumeReleasedRun calls mp train with arguments that resume a release's run in dir. It requires one warning about the
// arithmetic, the same options and packs, and that mp verify finds no fault before or afterwards.
func resumeReleasedRun(t *testing.T, dir string, args ...string) (result localcluster.Result) {
	t.Helper()
	checkNotReplayed(t, dir)
	before := metrics.LastStart(dir)
	options, err := run.Spec(dir)
	if err != nil {
		t.Fatal(err)
	}

	code, stdout, stderr := cmdtest.Run(slices.Concat([]string{"train", "--workers", "2", "--http", "none", "--json"}, args)...)
	if err := json.Unmarshal([]byte(stdout), &result); err != nil || code != exitcode.Done {
		t.Fatalf("mp train %v exited with %d: %s", args, code, stderr)
	}
	if result.Directory != dir {
		t.Errorf("mp train %v trained %s, want %s", args, result.Directory, dir)
	}
	if n := strings.Count(stderr, arithmeticWarning); n != 1 {
		t.Errorf("got %d warnings about the arithmetic, want 1:\n%s", n, stderr)
	}

	after := metrics.LastStart(dir)
	hasSamePacks := after.TrainSHA256 == before.TrainSHA256 && after.ValSHA256 == before.ValSHA256
	if before.TrainSHA256 != "" && !hasSamePacks {
		t.Errorf("the run resumed with %+v, want the packs of %+v", after, before)
	}
	resumed, err := run.Spec(dir)
	if err != nil {
		t.Fatal(err)
	}
	if changes := options.Changes(resumed); len(changes) > 0 {
		t.Errorf("resuming changed %q", changes)
	}

	// Whether any update can be replayed depends on which checkpoints remain.
	code, stdout, stderr = cmdtest.Run("verify", dir, "--workers", "1")
	if code != exitcode.Done && !strings.Contains(stderr, "has consistent logs and checkpoints") {
		t.Errorf("after resuming, mp verify exited with %d: %s%s", code, stdout, stderr)
	}
	return result
}

// The files are those that testdata/released/4cec4eef/write.sh wrote.
func TestRunsOfRelease4cec4eef(t *testing.T) {
	unpackRelease(t, "4cec4eef")
	limitWorkersToBaseline(t)
	t.Run("results", func(t *testing.T) {
		checkReleasedValues(t, "results", "runs", "results", "results")
		checkReleasedValues(t, "results-table", "runs", "table", "results")
		checkEvaluation(t, "evaluation", .001, "results")
	})

	t.Run("a run whose pack is a delta", func(t *testing.T) {
		dir := cmdtest.OnlyMatch(t, "runs/*-paused")
		start := metrics.LastStart(dir)
		cmdtest.WantAll(t, string(readFixture(t, "edited/.mp-replaced."+start.TrainSHA256[:16]+".train-32.pack")), "mpDIFF")
		originalVal := "edited/.mp-replaced." + start.ValSHA256[:16] + ".val-32.pack"
		checkEvaluation(t, "paused", .001, originalVal, "--checkpoint", dir, "--weights", "last")
		resumeReleasedRun(t, dir, "--resume", dir)
		checkEvaluation(t, "paused-ended", resumedLossTolerance, originalVal, "--checkpoint", dir, "--weights", "last")

		code, _, stderr := cmdtest.Run("train", "--resume", dir, "--epochs", "7", "--workers", "1", "--http", "none")
		if code != exitcode.Done || strings.Contains(stderr, arithmeticWarning) {
			t.Errorf("resuming again exited with %d, want 0 and no warning about the arithmetic:\n%s", code, stderr)
		}
	})

	finished := cmdtest.OnlyMatch(t, "runs/*-results")
	t.Run("verify finds damage", func(t *testing.T) {
		if err := os.CopyFS("damaged", os.DirFS(finished)); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate("damaged/checkpoints/update-00000010/model.safetensors", 100); err != nil {
			t.Fatal(err)
		}
		code, _, problems := cmdtest.Verify(t, "damaged")
		if code != exitcode.Failed {
			t.Errorf("mp verify exited with %d, want %d", code, exitcode.Failed)
		}
		cmdtest.WantAll(t, problems, "checksum mismatch")
	})

	t.Run("verify replays only this version's updates", func(t *testing.T) {
		version := metrics.LastStart(finished).Version
		cmdtest.Train(t, "train", "--resume", finished, "--epochs", "3", "--workers", "1", "--http", "none", "--json", "-q")
		code, v, problems := cmdtest.Verify(t, finished, "--all")
		if code != exitcode.Done {
			t.Errorf("mp verify exited with %d: %s", code, problems)
		}
		if v.Updates != 5 || v.Recorded != 15 {
			t.Errorf("replayed %d of %d updates, want 5 of 15", v.Updates, v.Recorded)
		}
		cmdtest.WantAll(t, strings.Join(v.Unchecked, "\n"), "updates 1 to 10", "mp "+version)
	})
}
