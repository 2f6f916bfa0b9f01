package cmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// A natural run falls back to a checkpoint in the middle of an epoch, as after a kill. It continues as an adversarial run with larger
// batches, whose update numbers repeat earlier ones, and then with another attack and validation size.
func TestReconfiguredRunVerifies(t *testing.T) {
	t.Parallel()
	args, stop := cmdtest.TinyTrainArgs(t), filepath.Join(t.TempDir(), "stop.yaml")
	if err := os.WriteFile(stop, []byte("replay: 11/1/0\n"), 0o644); err != nil { // a signal would stop it at an arbitrary update
		t.Fatal(err)
	}
	if code, _, stderr := cmdtest.Run(append(args, "--batch-size", "8", "--epochs", "2", "--checkpoint-every", "3", "--job", stop)...); code != exitcode.Failed {
		t.Fatalf("got %d: %s", code, stderr)
	}
	runs, err := glob.In(args[slices.Index(args, "--runs")+1], "*")
	if err != nil || len(runs) != 1 {
		t.Fatal(runs, err)
	}
	run := runs[0]
	edit := func(file, from, to string) {
		t.Helper()
		path := filepath.Join(run, file)
		text, err := os.ReadFile(path)
		changed := regexp.MustCompile(from).ReplaceAll(text, []byte(to))
		if err != nil || slices.Equal(changed, text) || os.WriteFile(path, changed, 0o644) != nil {
			t.Fatalf("cannot change %s in %s: %v", from, file, err)
		}
	}
	edit(rundir.JobFile, `replay: .*\n`, "")
	resume := func(flags string) (stderr string, meta checkpoint.Meta, spec job.Spec) {
		t.Helper()
		code, _, stderr := cmdtest.Run(append([]string{"train", "--resume", run, "--workers", "1", "--http", "none", "--json"}, strings.Fields(flags)...)...)
		meta, err := checkpoint.LatestMeta(run)
		if code != exitcode.Done || err != nil || json.Unmarshal(meta.Job, &spec) != nil {
			t.Fatalf("--resume %s exited with %d, %v: %s", flags, code, err, stderr)
		}
		return stderr, meta, spec
	}
	resume("")
	edit("checkpoints/latest", "16", "11")
	stderr, meta, spec := resume("--adversarial nfgsm --adv-eps 1/255 --batch-size 14")
	if meta.Step != 8 || meta.BestEpoch != 2 || spec.AdvWatchImages != 6 || !strings.Contains(stderr, "robust accuracy is optimistic") {
		t.Errorf("got update %d, best epoch %d and %d images held out, want 8, 2 and 6, with a warning:\n%s", meta.Step, meta.BestEpoch, spec.AdvWatchImages, stderr)
	}
	if code, _, stderr := cmdtest.Run("train", "--resume", run, "--val-size", "40"); code != exitcode.BadInput || !strings.Contains(stderr, "raise --epochs") {
		t.Errorf("a new validation size with no epoch left: got %d, %s", code, stderr)
	}
	// No image is robust at this eps, so epoch 3 is the best only if the earlier ones no longer
	// count.
	if _, meta, spec = resume("--epochs 3 --adversarial pgd --adv-eps 64/255 --val-size 40 --optimizer adamw"); meta.BestEpoch != 3 || spec.AdvSteps != 7 || spec.AdvStepSize != "16/255" {
		t.Errorf("got best epoch %d and %d steps of %s, want 3 and 7 of 16/255", meta.BestEpoch, spec.AdvSteps, spec.AdvStepSize)
	}
	var epochs []int
	for _, e := range testutil.Events(t, filepath.Join(run, rundir.MetricsFile)) {
		if e.Kind == metrics.KindValidation {
			epochs = append(epochs, e.Validation.Epoch)
		}
	}
	if !slices.Equal(epochs, []int{1, 2, 3}) {
		t.Errorf("the log has validations of epochs %v, want each once", epochs)
	}
	if code, v, problems := cmdtest.Verify(t, run, "--all"); code != exitcode.Done || v.Updates != 16+4+4 || v.Recorded != v.Updates || len(v.Segments) != 2 || v.Unchecked != nil {
		t.Fatalf("mp verify exited with %d and %+v: %s", code, v, problems)
	}

	// Each of these changes must be reported.
	edit(rundir.JobFile, `adv-steps: 7`, `adv-steps: 70`)
	edit(rundir.EventsFile, `("batch-size":8,.*"lr":)[0-9.]+`, `${1}0.5`)
	edit("checkpoints/update-00000012-series1/model.safetensors", `$`, ` `)
	edit("checkpoints/latest", `12`, `13`)
	code, _, problems := cmdtest.Verify(t, run, "--all")
	for _, want := range []string{"adv-steps 7 -> 70", "different weights after update 3", "a job that is not in the run's log", "its files are corrupt", "it does not exist", "different weights after update 12"} {
		if code != exitcode.Failed || !strings.Contains(problems, want) {
			t.Errorf("mp verify exited with %d and does not report %q: %s", code, want, problems)
		}
	}
}

// A submitted job takes the options of the run that it resumes, and derives the others as mp train
// does.
func TestSubmitResumesWithTheRunsOptions(t *testing.T) {
	unpackRelease(t, "07b6f33")
	address, _ := cmdtest.StartTLSCoordinator(t, "--data-dir", "new", "--runs", "new-runs")
	var client struct{ Token string }
	cmdtest.RunJSON(t, &client, "token", "--role", "client", "--data-dir", "new")
	code, stdout, stderr := cmdtest.Run("submit", "--verbose", "--resume", cmdtest.OnlyMatch(t, "runs/*-adversarial"), "--adversarial", "pgd", "--epochs", "3", "--coordinator", address, "--token", client.Token)
	for _, want := range []string{`batch-size +8\b`, `adv-steps +7\b`, `adv-step-size +2/255`, `adv-watch-images +6\b`} {
		if code != exitcode.Done || !regexp.MustCompile(want).MatchString(stdout) {
			t.Errorf("got %d, want %s in:\n%s%s", code, want, stdout, stderr)
		}
	}
}
