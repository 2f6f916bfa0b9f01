package evaluation

import (
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/app/eval/attribution"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/test/cmdtest"
)

func hasWarning(warnings []string, text string) bool {
	return slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, text) })
}

// Only the run's own dataset is restricted to its validation split, and every command reports what
// it measured.
func TestResultsRecordSplitAndWeights(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	own := cmdtest.NoiseFolder(t, filepath.Join(dir, "own"), 0, 40, png.DefaultCompression)
	run := cmdtest.Train(t, "train", own, "--cpu", "--workers", "1", "--threads", "1", "--epochs", "2", "-b", "8", "--ema", "0.5", "--val-split", "30%", "--pictures=false", "--runs", filepath.Join(dir, "runs"), "--json")
	val := cmdtest.Evaluate(t, run.Directory)
	usedValSplit := val.Split == "val" && val.Images < 20 && val.Size == 32
	usedBestEMA := val.Weights == "best" && val.Averaged && val.Epoch != 0
	if val.Top1 != run.BestTop1 || !usedValSplit || !usedBestEMA || val.Warnings != nil {
		t.Fatalf("the run has top-1 %g, evaluate %+v", run.BestTop1, val)
	}
	last := cmdtest.Evaluate(t, run.Directory, "--weights", "last", "--val-size", "48")
	usedLast := last.Weights == "last" && last.Epoch == 2
	if !usedLast || last.Size != 48 || last.Loss == val.Loss {
		t.Errorf("the last weights at 48 px: %+v", last)
	}
	if all := cmdtest.Evaluate(t, run.Directory, "--split", "all"); all.Images != 40 || !hasWarning(all.Warnings, fmt.Sprintf("%d of the 40 evaluated images duplicate", 40-val.Images)) {
		t.Errorf("all of the run's images: %+v", all)
	}

	// The same file names and number of images, but different pixels.
	foreign := cmdtest.NoiseFolder(t, filepath.Join(dir, "foreign"), 100, 140, png.DefaultCompression)
	allImages := cmdtest.Evaluate(t, foreign, "--checkpoint", run.Directory)
	ownHash := cmdtest.Evaluate(t, own, "--checkpoint", run.Directory, "--split", "all").SHA256
	usedAll := allImages.Split == "all" && allImages.Images == 40
	if !usedAll || allImages.Warnings != nil || allImages.SHA256 == ownHash {
		t.Errorf("another folder: %+v", allImages)
	}
	var maps attribution.Result
	cmdtest.RunJSON(t, &maps, "explain", foreign, "--checkpoint", run.Directory, "--images", "0", "--maps", filepath.Join(dir, "maps.safetensors"), "--threads", "1")
	row := runAttackRows(t, foreign, "--checkpoint", run.Directory, "--attack", "fgsm")[0]
	// Only evaluate uses the precision of the run's validation, which depends on the processor.
	allImages.Precision = ""
	maps.Precision = ""
	if !reflect.DeepEqual(maps.Measurement, allImages.Measurement) || !reflect.DeepEqual(row.Settings.Measurement, allImages.Measurement) || row.Images != 40 {
		t.Errorf("evaluate measured %+v, explain %+v, attack %+v", allImages.Measurement, maps.Measurement, row.Settings.Measurement)
	}
	runReport(t, exitcode.Done, run.Directory, "--data", foreign, "--weights", "last", "--threads", "1")
	e, err := result.ReadEvaluation(run.Directory)
	usedForeign := err == nil && e.Split == "all" && e.Images == 40
	if !usedForeign || e.Size != 32 || e.Weights != "last" || e.Data != allImages.SHA256 {
		t.Errorf("report: %+v, %v", e, err)
	}

	converted := filepath.Join(dir, "converted.pth")
	if code, _, stderr := cmdtest.Run("checkpoint", "convert", run.Directory, converted, "--weights", "best"); code != 0 {
		t.Fatal(stderr)
	}
	if a, b := cmdtest.Evaluate(t, own, "--checkpoint", converted), cmdtest.Evaluate(t, foreign, "--checkpoint", converted); a.Split != "val" || a.Warnings != nil || b.Split != "all" {
		t.Errorf("converted weights on their own data: %+v; on other data: %+v", a, b)
	}

	// The result is the same for a re-encoded copy, for the moved original, and for its packs
	// without the image files.
	checkSameResult := func(name, data string) {
		t.Helper()
		if got := cmdtest.Evaluate(t, data, "--checkpoint", run.Directory); !reflect.DeepEqual(got, val) {
			t.Errorf("%s: got %+v, want %+v", name, got, val)
		}
	}
	checkSameResult("copied", cmdtest.NoiseFolder(t, filepath.Join(dir, "copy"), 0, 40, png.NoCompression))
	moved := filepath.Join(dir, "moved")
	if err := os.Rename(own, moved); err != nil {
		t.Fatal(err)
	}
	checkSameResult("moved", moved)
	for _, class := range []string{"cat", "dog"} {
		if err := os.RemoveAll(filepath.Join(moved, class)); err != nil {
			t.Fatal(err)
		}
	}
	checkSameResult("packed", moved)
}

func TestSplitSelectionAndDuplicateWarnings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	weights := cmdtest.UntrainedNetwork(t, t.TempDir(), "scenenet", 2)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "train"), 0, 10, png.DefaultCompression)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "test"), 20, 26, png.DefaultCompression)
	check := func(split string, images int) eval.Result {
		t.Helper()
		got := cmdtest.Evaluate(t, dir, "--checkpoint", weights, "--split", split)
		if got.Images != images || got.Size != 32 || !hasWarning(got.Warnings, "the class order is a guess") {
			t.Errorf("--split %q: got %+v, want %d images at 32 px and a warning about the class order", split, got, images)
		}
		return got
	}
	check("", 6) // the test split is used for validation
	check("test", 6)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "val"), 7, 11, png.DefaultCompression)
	check("all", 20)
	if test, val := check("test", 6), check("", 4); hasWarning(test.Warnings, "duplicate") || !hasWarning(val.Warnings, "3 of the 4 evaluated images duplicate training images") {
		t.Errorf("warnings %q for the test images and %q for the validation images", test.Warnings, val.Warnings)
	}
	cmdtest.NoiseFolder(t, filepath.Join(dir, "val"), 7, 11, png.NoCompression) // training compares pixels
	if code, _, stderr := cmdtest.Run("train", dir, "--cpu", "-b", "4", "--dry-run"); code != 0 || strings.Count(stderr, "3 of the 4 validation images duplicate training images") != 1 {
		t.Errorf("train: code %d, %q", code, stderr)
	}
}

// copyWithMeta writes a copy of a checkpoint with the preprocessing and job of meta.
func copyWithMeta(t *testing.T, from string, meta checkpoint.Meta) string {
	t.Helper()
	state, err := checkpoint.Read(from)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "specified.safetensors")
	state.Meta.Images, state.Meta.Job = meta.Images, meta.Job
	if err := checkpoint.Export(path, state); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestPreprocessingIsPerModel(t *testing.T) {
	t.Parallel()
	dir := cmdtest.NoiseFolder(t, t.TempDir(), 0, 6, png.DefaultCompression)
	bare, other := cmdtest.UntrainedNetwork(t, t.TempDir(), "scenenet", 2), cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet18", 2)
	third := []float64{.3, .3, .3}
	specified := copyWithMeta(t, bare, checkpoint.Meta{Job: json.RawMessage(`{"data": "gone", "val-size": "48"}`), Images: checkpoint.Images{Size: 48, Scale: "60", Mean: third, Std: third}})
	half := []string{"--mean", "0.5", "--std", "0.25"}

	alone, bareAlone := cmdtest.Evaluate(t, dir, "--checkpoint", specified), cmdtest.Evaluate(t, append(half, dir, "--checkpoint", bare)...)
	both := cmdtest.Evaluate(t, append(half, dir, "--checkpoint", specified, "--checkpoint", bare)...).Networks
	scoresMatch := both[0].Score == alone.Score && both[1].Score == bareAlone.Score
	inputsMatch := both[0].Size == 48 && both[1].Size == 32 && slices.Equal(both[1].Mean, []float64{.5, .5, .5})
	if !scoresMatch || !inputsMatch {
		t.Errorf("together %+v; alone %+v and %+v", both, alone, bareAlone)
	}
	row := runAttackRows(t, dir, append(half, "--checkpoint", specified, "--surrogate", bare, "--attack", "fgsm")...)[0]
	specsMatch := reflect.DeepEqual(row.Settings.Spec, alone.Spec) && reflect.DeepEqual(row.Settings.SurrogateInfo.Spec, bareAlone.Spec)
	if !specsMatch || row.Clean1 != alone.Top1 || row.Linf == 0 {
		t.Errorf("with a surrogate: %+v", row)
	}
	if got := cmdtest.Evaluate(t, dir, "--checkpoint", specified, "--val-size", "32"); got.Size != 32 || got.Resize != 40 {
		t.Errorf("--val-size 32 of 48 and 60 px: %+v", got.Spec)
	}
	legacy := copyWithMeta(t, bare, checkpoint.Meta{Images: checkpoint.Images{Size: 128}})
	if got := cmdtest.Evaluate(t, dir, "--checkpoint", legacy); got.Size != 128 || !hasWarning(got.Warnings, "--val-size 32") {
		t.Errorf("a released file with the default size, on images of 32 px: %+v", got)
	}
	each := cmdtest.Evaluate(t, dir, "--checkpoint", bare, "--checkpoint", other, "--mean", "0,0,0", "--std", "1,1,1", "--mean", "0.1,0.2,0.3", "--std", "0.4,0.5,0.6").Networks
	if each[0].Std[2] != 1 || each[1].Std[2] != .6 {
		t.Errorf("per-model normalization: %+v", each)
	}
	for want, args := range map[string][]string{
		"are ambiguous for":             append(half, "--checkpoint", bare, "--checkpoint", other),
		"apply to none of these models": append(half, "--checkpoint", specified, "--checkpoint", specified),
	} {
		if got := cmdtest.Evaluate(t, append([]string{dir}, args...)...); !hasWarning(got.Warnings, want) {
			t.Errorf("%q: got the warnings %q, want %q", args, got.Warnings, want)
		}
	}
	for want, args := range map[string][]string{
		"must be used together": {"--checkpoint", bare, "--mean", "0.5"},
		"must be 16 to 1024":    {"--checkpoint", bare, "--val-size", "8"},
		"supports only":         {"--checkpoint", cmdtest.UntrainedNetwork(t, t.TempDir(), "simplevit", 2), "--val-size", "32"},
		"a single checkpoint":   {"--checkpoint", bare, "--weights", "last"},
	} {
		if code, _, stderr := cmdtest.Run(append([]string{"evaluate", dir}, args...)...); code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%q: code %d, %q; want %q", args, code, stderr, want)
		}
	}

	// The course's checkpoints have no metadata, and are assumed to be for MiniPlaces.
	var photo eval.Predictions
	cmdtest.RunJSON(t, &photo, "predict", filepath.Join(dir, "cat", "00.png"), "--checkpoint", cmdtest.UntrainedNetwork(t, t.TempDir(), "simplenet", 100), "--threads", "1")
	if photo.Size != 128 {
		t.Errorf("input size of the course's model for a 32 px image = %d, want 128", photo.Size)
	}
}

// Saved PNG files are within eps of the originals, even where rounding to 8 bits would leave the
// eps-ball.
func TestSavedImagesAreWithinEps(t *testing.T) {
	t.Parallel()
	dir, weights := cmdtest.NoiseFolder(t, t.TempDir(), 0, 2, png.DefaultCompression), cmdtest.UntrainedNetwork(t, t.TempDir(), "scenenet", 2)
	for norm, eps := range map[string]float64{"linf": 3.6, "l2": 50} {
		out := filepath.Join(t.TempDir(), "saved")
		var result adversarial.Result
		cmdtest.RunJSON(t, &result, "attack", dir, "--checkpoint", weights, "--attack", "pgd", "--steps", "2", "--norm", norm, "--eps", fmt.Sprintf("%g/255", eps), "--save", out, "--threads", "1")
		f, err := os.Open(filepath.Join(out, "val", "cat", "000000-00.png"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		saved, err := png.Decode(f)
		if err != nil {
			t.Fatal(err)
		}
		distance := map[string]float64{}
		for i, v := range cmdtest.Noise(0).Pix {
			d := math.Abs(float64(saved.(*image.RGBA).Pix[i]) - float64(v))
			distance["linf"], distance["l2"] = max(distance["linf"], d), math.Hypot(distance["l2"], d)
		}
		if d := distance[norm]; d > eps+1e-3 || d < .8*eps {
			t.Errorf("%s: the file is %g/255 from the original, with eps %g/255", norm, d, eps)
		}
	}
}
