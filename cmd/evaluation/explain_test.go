package evaluation

import (
	"bytes"
	"encoding/json"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval/attribution"
	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// newSynthFixture creates a dataset with three classes and a checkpoint of an untrained model for
// it.
func newSynthFixture(t *testing.T, arch string) (images, weights string) {
	t.Helper()
	dir := t.TempDir()
	images = filepath.Join(dir, "images")
	cmdtest.RunData(t, exitcode.Done, "synth", images, "--classes", "3", "--train-images", "6", "--val-images", "6")
	return images, cmdtest.UntrainedNetwork(t, dir, arch, 3)
}

func TestExplainDrawsAndScores(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	out, maps := filepath.Join(t.TempDir(), "out"), filepath.Join(t.TempDir(), "maps.safetensors")
	var stdout bytes.Buffer
	e := cli.NewEnv(&stdout, t.Output(), os.LookupEnv)
	e.JSON = true
	quick := attribution.DefaultScoring() // each step is a forward pass
	quick.Removal.Steps, quick.Infidelity.Samples = 2, 2
	c := newExplainCommandWithScoring(e, quick)
	c.SetArgs([]string{images, "--checkpoint", weights, "--against", weights, "--method", "saliency,gradcam", "--images", "3",
		"-b", "2", "--layer", "features.9", "--scores", "--out", out, "--maps", maps, "--threads", "1"})
	if err := c.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	var got attribution.Result
	if err := json.Unmarshal(stdout.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.Images != 3 || len(got.Skipped) != 0 || len(got.Sheets) != 1 || len(got.Rows) != 4 {
		t.Fatalf("got %+v", got)
	}
	if got.Precision != "fp32" {
		t.Errorf("got the precision %q, want fp32", got.Precision)
	}
	for _, r := range got.Rows {
		hasScores := r.Deletion != nil && r.Insertion != nil && r.Infidelity != nil
		hasRandomization := len(r.Randomized) == 8 && r.Randomized[0].Layer == "fc"
		if r.Images != 3 || !hasScores || !hasRandomization {
			t.Errorf("row %+v", r)
		}
	}
	f, err := os.Open(got.Sheets[0])
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	sheet, err := png.Decode(f)
	if err != nil {
		t.Fatal(err)
	}
	if width := sheet.Bounds().Dx(); width < 9*128 {
		t.Errorf("the sheet is %d px wide, want at least nine tiles", width)
	}
	state, err := checkpoint.Read(maps)
	if err != nil {
		t.Fatal(err)
	}
	for name, rows := range map[string]int64{"saliency": 3, "against.gradcam": 3, "labels": 3, "images": 3, "infidelity.saliency": 3} {
		if a, ok := checkpoint.Find(state.Model, name); !ok || a.Shape[0] != rows {
			t.Errorf("maps: %s is %v, want %d samples", name, a.Shape, rows)
		}
	}
	if _, err := os.Stat(filepath.Join(out, "explain.json")); err != nil {
		t.Error(err)
	}
}

// An unreadable image is reported and makes the exit code nonzero. The other images are still
// explained.
func TestExplainSkipsUnreadableImages(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	list, err := filepath.Glob(filepath.Join(images, "images", "val", "*.jpg"))
	if err != nil || len(list) != 6 {
		t.Fatalf("%d images, %v", len(list), err)
	}
	if err := os.WriteFile(list[2], []byte("no picture"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{images, filepath.Join(images, "images", "val")} { // with a label list, and as a plain folder
		out := filepath.Join(t.TempDir(), "out")
		args := []string{"explain", dir, "--checkpoint", weights, "--out", out, "--threads", "1", "--json"}
		if dir != images {
			weights = cmdtest.UntrainedNetwork(t, t.TempDir(), "simplenet", 100)
			args[3] = weights
		}
		code, stdout, stderr := cmdtest.Run(args...)
		var got attribution.Result
		if err := json.Unmarshal([]byte(stdout), &got); err != nil || code != exitcode.BadInput {
			t.Fatalf("code %d, %v, %s", code, err, stderr)
		}
		countsMatch := got.Images == 5 && len(got.Sheets) == 1 && len(got.Skipped) == 1
		isReported := strings.Contains(stderr, list[2]) && strings.Contains(stderr, "1 of 6 images")
		if !countsMatch || !isReported {
			t.Errorf("got %+v, %q", got, stderr)
		}
	}
}

// Invalid input gives a one-line error and exit code 64 before anything is written.
func TestExplainRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplevit")
	other := cmdtest.UntrainedNetwork(t, t.TempDir(), "simplenet", 4)
	out := filepath.Join(t.TempDir(), "out")
	good := []string{"explain", images, "--checkpoint", weights, "--out", out, "--threads", "1"}
	for _, c := range []struct {
		args []string
		want string
	}{
		{append(good, "--method", "lime"), "choose from saliency, inputxgradient"},
		{append(good, "--method", "guidedbackprop"), "no ReLUs"},
		{append(good, "--method", "gradcam", "--layer", "features.3"), "choose one of patch_embed.proj, blocks.0"},
		{append(good, "--against", other), "the dataset has 3"},
		{append(good, "--precision", "fp16"), "must be fp32 or fp64"},
		{append(good, "--method", "rise", "--masks", "0"), "choose at least 1"},
		{append(good, "--split", "some"), "must be train, val, test or all"},
		{append(good, "--maps", "maps.npz"), "must end in .safetensors"},
		{[]string{"explain", images, "--out", out}, "--checkpoint is required"},
		{[]string{"explain", images, "--checkpoint", weights}, "use --out"},
		{[]string{"explain", filepath.Join(images, "none"), "--checkpoint", weights, "--out", out}, "not found: expected a folder of images"},
		{[]string{"explain", images, "--checkpoint", weights, "--out", weights}, "is a file"},
	} {
		code, stdout, stderr := cmdtest.Run(c.args...)
		isOneLineError := strings.Contains(stderr, c.want) && strings.Count(stderr, "\n") == 1
		if code != exitcode.BadInput || !isOneLineError || stdout != "" {
			t.Errorf("%v: got code %d, %q; want 64 and one line with %q", c.args[2:], code, stderr, c.want)
		}
		if _, err := os.Stat(out); err == nil {
			t.Fatalf("%v: the output directory was created", c.args)
		}
	}
}

// The last layers of scenenet are 1x1 at 32 pixels, and 2x2 at 64.
func TestGradCAMUsesALayerWithSpatialExtent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	images, weights := cmdtest.NoiseFolder(t, filepath.Join(dir, "images"), 0, 2, png.NoCompression), cmdtest.UntrainedNetwork(t, dir, "scenenet", 2)
	explain := func(flags ...string) (result attribution.Result, size int64) {
		maps := filepath.Join(dir, "maps.safetensors")
		cmdtest.RunJSON(t, &result, append([]string{"explain", images, "--checkpoint", weights, "--method", "gradcam", "--maps", maps, "--threads", "1"}, flags...)...)
		state, err := checkpoint.Read(maps)
		if err != nil {
			t.Fatal(err)
		}
		cam, _ := checkpoint.Find(state.Model, "gradcam")
		return result, cam.Shape[3]
	}
	const warning = "one value per image"
	if got, size := explain("--val-size", "32"); size != 4 || hasWarning(got.Warnings, warning) {
		t.Errorf("at 32 px: size %d, %+v", size, got)
	}
	large, size := explain("--val-size", "64")
	if size != 2 {
		t.Errorf("at 64 px: size %d, want that of the last layer", size)
	}
	got, size := explain("--val-size", "32", "--layer", large.Rows[0].Layer, "--method", "gradcam,occlusion", "--window", "32")
	if size != 1 || !hasWarning(got.Warnings, large.Rows[0].Layer+" of scenenet.safetensors has "+warning) || !hasWarning(got.Warnings, "32 px has "+warning) {
		t.Errorf("the last layer at 32 px: size %d, warnings %q", size, got.Warnings)
	}
}
