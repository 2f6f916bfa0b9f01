package training

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
)

// A run that cannot start exits with 64 and a one-line error, and creates no directory.
func TestTrainRejectsInvalidInput(t *testing.T) {
	dir := t.TempDir()
	images, runs, cut := filepath.Join(dir, "images"), filepath.Join(dir, "runs"), filepath.Join(dir, "cut.pth")
	if code, _, _ := cmdtest.Run("data", "synth", images, "--classes", "2", "--train-images", "8", "--val-images", "4", "-q"); code != exitcode.Done {
		t.Fatalf("synth exited with %d", code)
	}
	if err := os.WriteFile(cut, []byte("PK\x03\x04 and no more"), 0o644); err != nil {
		t.Fatal(err)
	}
	other, err := checkpoint.Write(dir, "other", &checkpoint.State{
		Model: []checkpoint.Tensor{checkpoint.FromFloat32s("a", []int64{1}, []float32{1})}, Meta: checkpoint.Meta{Arch: "simplenet"}})
	if err != nil {
		t.Fatal(err)
	}
	train := []string{"train", images, "--cpu", "--batch-size", "4", "--runs", runs, "-q"}
	for _, c := range []struct {
		name, want string
		args       []string
	}{
		{"truncated weights", "cut.pth", append(train, "--init", cut)},
		{"resume of a missing run", "no such run", append(train, "--resume", filepath.Join(dir, "nowhere"))},
		{"resume of another model", "specify --model simplenet", append(train, "--model", "scenenet", "--resume", other)},
		{"copies without credentials", "AWS_ACCESS_KEY_ID", append(train, "--checkpoints", "s3://bucket/runs")},
		{"no such folder", "no folder", []string{"train", filepath.Join(dir, "none"), "--cpu", "--runs", runs}},
	} {
		t.Run(c.name, func(t *testing.T) {
			code, _, stderr := cmdtest.Run(c.args...)
			if code != exitcode.BadInput || !strings.Contains(stderr, c.want) || strings.Count(stderr, "\n") != 1 {
				t.Errorf("exited with %d and %q, want %d and one line with %q", code, stderr, exitcode.BadInput, c.want)
			}
			if left, err := os.ReadDir(runs); err == nil && len(left) > 0 {
				t.Errorf("left %s behind", left[0].Name())
			}
		})
	}
}

// On a small dataset, adversarial training holds out a tenth of the images instead of the default
// 500. An explicit value is not lowered.
func TestHeldOutCountScalesWithDataset(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "set")
	cmdtest.RunData(t, exitcode.Done, "synth", dir, "--classes", "4", "--train-images", "60", "--val-images", "4")
	var planned struct{ Facts job.DryRunInfo }
	cmdtest.RunJSON(t, &planned, "train", dir, "--adversarial", "pgd", "--cpu", "--dry-run")
	if f := planned.Facts; f.HeldOut != 6 || f.TrainImages != 54 {
		t.Errorf("%d images are held out and %d trained on, want 6 and 54", f.HeldOut, f.TrainImages)
	}
	if code, _, stderr := cmdtest.Run("train", dir, "--adversarial", "pgd", "--adv-watch-images", "500", "--cpu", "--dry-run"); code != exitcode.BadInput || !strings.Contains(stderr, "choose at most 30") {
		t.Errorf("500 of 60 images: code %d, %q", code, stderr)
	}
}
