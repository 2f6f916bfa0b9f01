package pretendgpu

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/cmd"
	"mp/internal/exitcode"
	"mp/test/testenv"
)

// Steps with host-side augmentation, --extra-data and --noise are captured, and give the same
// weights on one GPU and on two.
func TestExtraDataAndNoiseAreCaptured(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data, extra := generateDataset(t), filepath.Join(t.TempDir(), "extra")
	synth := []string{"data", "synth", extra, "--classes", "4", "--train-images", "12", "--val-images", "4", "-q"}
	if code := cmd.Main(synth, io.Discard, os.Stderr); code != exitcode.Done {
		t.Fatalf("mp data synth exited with %d", code)
	}
	args := slices.Concat(withDropoutNet(t), []string{"--extra-data", extra},
		strings.Fields("--shards 2 --batch-size 4 --extra-fraction 0.5 --augment flip --pad-crop 4 --rand-augment 9 --erase 0.5 --noise 0.25"))
	want := train(t, data, nil, append(slices.Clone(args), "--gpus", "0", "--cuda-graphs=false")...)
	log := filepath.Join(t.TempDir(), "log")
	got, stderr := trainWithStderr(t, data, []string{"PRETEND_LOG=" + log, "PRETEND_GPUS=2"}, append(args, "--gpus", "all")...)
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	if counts, err := Count(events); err != nil || counts.Graphs <= 3 || got.SHA256 != want.SHA256 {
		t.Errorf("%d graphs are launched (%v); the weights are %s, and without graphs %s:\n%s", counts.Graphs, err, got.SHA256, want.SHA256, stderr)
	}
}
