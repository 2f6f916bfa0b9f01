package cmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/internal/exitcode"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

func readReleasedEvaluation(t *testing.T, name string) (r eval.Result) {
	t.Helper()
	readReleasedOutput(t, name, &r)
	return r
}

// Runs of versions before release b4f0a12 keep their splits and classes, even after their dataset is packed by today's rules.
func TestReleasedRunsKeepTheirSplits(t *testing.T) {
	unpackRelease(t, "splits")
	for name, flags := range map[string]string{
		"automatic":   "",
		"groups":      "--group-column patient --val-split 30%",
		"folds":       "--labels fold1.csv --split-column split",
		"test-folder": "--val-split 30%",
	} {
		t.Run(name, func(t *testing.T) {
			run := cmdtest.OnlyMatch(t, "runs/*[0-9]-"+name)
			before := metrics.LastStart(run)
			repack := func() {
				code, stdout, stderr := cmdtest.Run(strings.Fields("data pack data/" + name + " " + flags)...)
				if code != exitcode.Done || strings.Contains(stdout, before.TrainSHA256[:16]) {
					t.Fatalf("got exit code %d, %s%s; want another training pack than the run's", code, stdout, stderr)
				}
			}
			repack()
			got, want := cmdtest.Evaluate(t, run), readReleasedEvaluation(t, name)
			if got.SHA256 != want.SHA256 || len(got.Warnings) > 0 {
				t.Errorf("evaluated %d images with the warnings %q, want the recorded %d and none", got.Images, got.Warnings, want.Images)
			}
			checkNotReplayed(t, run)
			repack()
			cmdtest.Train(t, append(strings.Fields("train --epochs 2 --workers 1 --http none --json -q "+flags), "--resume", run)...)
			if after := metrics.LastStart(run); after.TrainSHA256 != before.TrainSHA256 || after.ValSHA256 != before.ValSHA256 {
				t.Errorf("resumed with %+v, want the packs of %+v", after, before)
			}
		})
	}
}

func TestReleasedPacksKeepTheirSplit(t *testing.T) {
	unpackRelease(t, "splits")
	if code, stdout, stderr := cmdtest.Run("data", "verify", "data/automatic"); code != exitcode.Done {
		t.Errorf("mp data verify exited with %d: %s%s", code, stdout, stderr)
	}
	files, _ := filepath.Glob("data/automatic/*/*.pgm")
	for _, file := range files {
		if err := os.Rename(file, filepath.Join(filepath.Dir(file), "img"+filepath.Base(file))); err != nil {
			t.Fatal(err)
		}
	}
	got, want := cmdtest.Evaluate(t, "automatic"), readReleasedEvaluation(t, "automatic")
	if got.Images != want.Images || len(got.Warnings) > 0 {
		t.Errorf("after renaming, evaluated %d images with the warnings %q, want %d and none", got.Images, got.Warnings, want.Images)
	}
}
