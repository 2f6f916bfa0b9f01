package training

import (
	"path/filepath"
	"testing"

	"mp/app/launch"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
	"mp/test/cmdtest"
)

func wantFormerDefaults(t *testing.T, s job.Spec) {
	t.Helper()
	if s.Precision != job.BF16 {
		t.Errorf("got precision %s, want the stored bf16", s.Precision)
	}
	if s.ChannelsLast {
		t.Error("got channels last, want the stored false")
	}
}

// On AMD processors with AVX2, releases up to a38c6559 chose bf16 or --channels-last=false for some models.
func TestStoredPrecisionAndMemoryFormatAreKept(t *testing.T) {
	t.Parallel()
	train := cmdtest.TinyTrainArgs(t)
	cmdtest.Train(t, append(train, "--epochs", "1", "--precision", "bf16", "--channels-last=false")...)
	entries := run.List(train[5])
	if len(entries) != 1 {
		t.Fatalf("got the runs %v, want one", entries)
	}
	dir := entries[0].Dir

	for name, args := range map[string][]string{
		"resumed run": {"train", "--resume", dir, "--epochs", "2"},
		"job file":    {"train", "--job", filepath.Join(dir, rundir.JobFile)},
		"cluster job": {"submit", "--job", filepath.Join(dir, rundir.JobFile)},
	} {
		t.Run(name, func(t *testing.T) {
			var plan struct{ Job job.Spec }
			cmdtest.RunJSON(t, &plan, append(args, "--dry-run")...)
			wantFormerDefaults(t, plan.Job)
		})
	}

	t.Run("--resume auto recognizes the run", func(t *testing.T) {
		stored, err := run.Spec(dir)
		mustSucceed(t, err)
		wanted := stored
		wanted.Precision = job.FP32
		wanted.ChannelsLast = true
		if names := launch.DifferingOptions(stored, wanted, job.Spec{}); len(names) > 0 {
			t.Errorf("got the differences %v, want none", names)
		}
	})
	t.Run("grid", func(t *testing.T) {
		f := newGridFixture(t)
		f.run(t, exitcode.Done, "precision: bf16\nchannels-last: false\ngrid: {seed: [1]}")
		stored, err := run.Spec(run.List(f.runs)[0].Dir)
		mustSucceed(t, err)
		wantFormerDefaults(t, stored)
	})
}
