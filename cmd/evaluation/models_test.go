package evaluation

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// permuteClasses copies a dataset's label lists with its classes reordered and renamed, and
// symlinks its images.
func permuteClasses(t *testing.T, from string, order []int, rename map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Symlink(filepath.Join(from, "images"), filepath.Join(dir, "images")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"categories.txt", "train.txt", "val.txt"} {
		text, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		for i, line := range lines {
			space := strings.LastIndex(line, " ")
			newLabel := slices.Index(order, int(line[space+1]-'0'))
			lines[i] = line[:space+1] + string(rune('0'+newLabel))
			for old, replacement := range rename {
				lines[i] = strings.Replace(lines[i], old, replacement, 1)
			}
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// A checkpoint records its class names and validation preprocessing, so evaluating it reproduces
// the run's accuracy for any class order.
func TestCheckpointRecordsClassesAndPreprocessing(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.TrainArgs(t, 96)
	images := args[1]
	run := cmdtest.Train(t, append(args, "--workers", "1", "--scale", "144", "--interpolation", "random", "--precision", "bf16", "--pictures=false")...)
	evaluate := func(args ...string) (got eval.Result) {
		t.Helper()
		cmdtest.RunJSON(t, &got, append([]string{"evaluate"}, args...)...)
		return got
	}
	want := evaluate(run.Directory)
	if want.Top1 != run.BestTop1 || want.Images != 16 {
		t.Errorf("the run has top-1 %g, evaluate %+v", run.BestTop1, want)
	}
	if got := evaluate(images, "--checkpoint", run.Directory); !reflect.DeepEqual(got, want) {
		t.Errorf("with explicit DATA: got %+v, want %+v", got, want)
	}
	if got := evaluate(images, "--checkpoint", run.Directory, "--scale", "none", "--interpolation", "bilinear", "--precision", "fp32"); got.Loss == want.Loss {
		t.Error("options change nothing")
	}

	shuffled := permuteClasses(t, images, []int{2, 0, 3, 1}, nil)
	for _, files := range [][]string{{run.Directory}, {run.Directory, run.Directory}} {
		list := []string{shuffled}
		for _, f := range files {
			list = append(list, "--checkpoint", f)
		}
		if got := evaluate(list...); got.Top1 != want.Top1 || got.Top5 != want.Top5 || math.Abs(got.Loss-want.Loss) > 1e-6 {
			t.Errorf("classes in another order, %d networks: got %+v, want %+v", len(files), got, want)
		}
	}
	text, err := os.ReadFile(filepath.Join(images, "categories.txt"))
	if err != nil {
		t.Fatal(err)
	}
	first := strings.Fields(string(text))[0]
	other := permuteClasses(t, images, []int{0, 1, 2, 3}, map[string]string{first + " ": "/m/moon "})
	for _, command := range [][]string{{"evaluate"}, {"explain", "--out", filepath.Join(t.TempDir(), "out")}, {"attack"}} {
		code, stdout, stderr := cmdtest.Run(append(command, other, "--checkpoint", run.Directory)...)
		if code != exitcode.BadInput || stdout != "" || !strings.Contains(stderr, "does not know 1 of the 4 classes of these images: moon;") {
			t.Errorf("%s with an unknown class: code %d, %q, %q", command[0], code, stdout, stderr)
		}
	}

	// A converted PyTorch file keeps this metadata.
	pth := filepath.Join(t.TempDir(), "network.pth")
	if code, _, stderr := cmdtest.Run("checkpoint", "convert", filepath.Join(run.Directory, "checkpoints", bestCheckpointName(t, run.Directory)), pth); code != 0 {
		t.Fatal(stderr)
	}
	if got := evaluate(shuffled, "--checkpoint", pth); got.Top1 != want.Top1 {
		t.Errorf("from %s: got %+v, want %+v", filepath.Base(pth), got, want)
	}
}

// bestCheckpointName returns the name of a run's best checkpoint.
func bestCheckpointName(t *testing.T, run string) string {
	t.Helper()
	name, err := os.ReadFile(filepath.Join(run, "checkpoints", "best"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(name))
}

// Every readable image gets a prediction. Unreadable ones are listed at the end and make the exit
// code nonzero.
func TestPredict(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	folder := filepath.Join(images, "images", "val")
	code, stdout, stderr := cmdtest.Run("predict", folder, "--checkpoint", weights, "--threads", "1")
	lines := strings.Split(strings.TrimSpace(stdout), "\n")
	hasChallengeFormat := strings.HasPrefix(lines[0], "val/00000001.jpg ") && len(strings.Fields(lines[0])) == 4
	if code != 0 || len(lines) != 6 || !hasChallengeFormat {
		t.Fatalf("code %d, %q, %q", code, stdout, stderr)
	}
	bad := filepath.Join(folder, "00000003.jpg")
	if err := os.WriteFile(bad, []byte("no picture"), 0o644); err != nil {
		t.Fatal(err)
	}
	code, five, stderr := cmdtest.Run("predict", folder, "--checkpoint", weights, "--threads", "1")
	var kept []string
	for line := range strings.Lines(stdout) {
		if !strings.Contains(line, "00000003") {
			kept = append(kept, line)
		}
	}
	reportsSkipped := strings.Contains(stderr, "1 of 6 images") && strings.Contains(stderr, bad)
	if code != exitcode.BadInput || five != strings.Join(kept, "") || !reportsSkipped {
		t.Errorf("with an unreadable image: code %d, %q, %q", code, five, stderr)
	}
	good := filepath.Join(folder, "00000001.jpg")
	code, stdout, stderr = cmdtest.Run("predict", good, "--checkpoint", weights, "--threads", "1")
	if code != 0 || !strings.HasPrefix(stdout, good+"\tclass ") || strings.Count(stdout, "%") != 3 {
		t.Errorf("single image: code %d, %q, %q", code, stdout, stderr)
	}
	code, stdout, stderr = cmdtest.Run("predict", good, bad, "--checkpoint", weights, "--threads", "1", "--json")
	var got eval.Predictions
	err := json.Unmarshal([]byte(stdout), &got)
	countsMatch := len(got.Images) == 1 && len(got.Skipped) == 1 && len(got.Images[0].Labels) == 3
	if code != exitcode.BadInput || err != nil || !countsMatch {
		t.Errorf("two images with --json: code %d, %q, %q", code, stdout, stderr)
	}
	if code, _, stderr := cmdtest.Run("predict", good, "--checkpoint", weights, "--classes", "4"); code != exitcode.BadInput || !strings.Contains(stderr, "the model has 3 classes") {
		t.Errorf("--classes 4: code %d, %q", code, stderr)
	}
}

// explain and attack accept a single image, whose label defaults to the model's prediction.
func TestExplainAndAttackSingleImage(t *testing.T) {
	t.Parallel()
	images, weights := newSynthFixture(t, "simplenet")
	imageFile, out := filepath.Join(images, "images", "val", "00000002.jpg"), filepath.Join(t.TempDir(), "out")
	code, stdout, stderr := cmdtest.Run("explain", imageFile, "--checkpoint", weights, "--threads", "1", "--out", out)
	printsResult := strings.HasPrefix(stdout, imageFile+": class ") && strings.Contains(stdout, "sheet-001.png")
	if code != 0 || !printsResult || strings.Contains(stderr, "explain:") {
		t.Errorf("explain: code %d, %q, %q", code, stdout, stderr)
	}
	code, stdout, stderr = cmdtest.Run("attack", imageFile, "--checkpoint", weights, "--threads", "1", "--attack", "pgd", "--eps", "32/255", "--out", out, "--json")
	var got adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &got); code != 0 || err != nil {
		t.Fatalf("attack: code %d, %q, %q", code, stdout, stderr)
	}
	r := got.Rows[0]
	namesClasses := strings.HasPrefix(r.Before, "class ") && strings.HasPrefix(r.After, "class ")
	wasAttacked := r.Images == 1 && r.Clean1 == 100 && r.Queries != 0
	if !wasAttacked || !namesClasses {
		t.Errorf("attack: %+v", r)
	}
}

// Invalid input is rejected before the images are packed, which can be slow.
func TestInputIsValidatedBeforePacking(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	notes := filepath.Join(t.TempDir(), "notes.txt")
	if err := os.WriteFile(notes, []byte("bring milk, and bread, and a few other things\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	counts := filepath.Join(t.TempDir(), "weights.csv")
	if err := os.WriteFile(counts, []byte("moon,1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	other := writeUntrainedModel(t, filepath.Join(t.TempDir(), "other.safetensors"), 7)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"evaluate", dir, "--checkpoint", notes}, "not a safetensors or torch.save file"},
		{[]string{"evaluate", dir, "--checkpoint", other}, "the dataset has 4"},
		{[]string{"evaluate", dir, "--checkpoint", weights, "--device", "gpu"}, "gpu"},
		{[]string{"train", dir, "--init", notes, "--cpu"}, "not a safetensors or torch.save file"},
		{[]string{"train", dir, "--init", notes + "2", "--cpu"}, "no such file"},
		{[]string{"train", dir, "--class-weights", counts, "--cpu"}, "a weight for unknown class"},
		{[]string{"data", "pack", dir, "--store", "png"}, "choose auto, raw, jpeg or whole"},
		{[]string{"data", "pack", dir, "--split", "all"}, "must be train, val or test"},
		{[]string{"data", "show", dir, "--recipe", "odd"}, "odd"},
		{[]string{"data", "show", dir, "--zoom", "0"}, "--zoom 1 to 8"},
		{[]string{"bench", "loader", dir, "--images", "0"}, "at least 1"},
	} {
		if code, _, stderr := cmdtest.Run(c.args...); code != exitcode.BadInput || !strings.Contains(stderr, c.want) {
			t.Errorf("%v: code %d, %q, want %q", c.args, code, stderr, c.want)
		}
	}
	if packs, err := filepath.Glob(filepath.Join(dir, "*.pack*")); err != nil || len(packs) > 0 {
		t.Errorf("packs were built before the input was validated: %v, %v", packs, err)
	}
}
