package evaluation

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"mp/app/eval"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/internal/fspath"
	"mp/test/cmdtest"
)

func TestImagesInAnArchiveNeedNoLabels(t *testing.T) {
	t.Parallel()
	images, model := newSmallAttackArgs(t)
	model = append(model, "--threads", "1")
	for name, folder := range map[string]string{"classes.zip": images, "flat.zip": filepath.Join(images, "cat")} {
		var b bytes.Buffer
		w, dir := zip.NewWriter(&b), t.TempDir()
		if err := errors.Join(w.AddFS(os.DirFS(folder)), w.Close()); err != nil {
			t.Fatal(err)
		}
		datatest.WriteFile(t, dir, name, b.Bytes())
		var got, want eval.Predictions
		cmdtest.RunJSON(t, &got, append([]string{"predict", filepath.Join(dir, name)}, model...)...)
		cmdtest.RunJSON(t, &want, append([]string{"predict", folder}, model...)...)
		isSame := func(a, b eval.Prediction) bool {
			return fspath.Exists(filepath.Join(dir, a.Image)) && slices.Equal(a.Probabilities, b.Probabilities)
		}
		if !slices.EqualFunc(got.Images, want.Images, isSame) {
			t.Errorf("%s: got %+v, want %+v", name, got.Images, want.Images)
		}
		if code, _, stderr := cmdtest.Run(append([]string{"explain", filepath.Join(dir, name), "--images", "1", "--out", t.TempDir()}, model...)...); code != 0 {
			t.Errorf("explain %s: %s", name, stderr)
		}
	}
}

func TestOutputFilesAreCheckedFirstAndGetTheirFolder(t *testing.T) {
	t.Parallel()
	images, model := newSmallAttackArgs(t)
	for line, name := range map[string]string{
		"predict --out": "x.csv", "predict --embeddings": "x.npy", "mistakes --out": "x.csv",
		"attack --attack fgsm --images 1 --save": "x.safetensors", "explain --images 1 --maps": "x.safetensors",
	} {
		dir := t.TempDir()
		run := func(data, out string) (int, string) {
			code, _, stderr := cmdtest.Run(slices.Concat(strings.Fields(line), []string{out, data, "--threads", "1"}, model)...)
			return code, stderr
		}
		out := filepath.Join(dir, "new", "folder", name)
		if code, stderr := run(images, out); code != 0 || !fspath.Exists(out) {
			t.Errorf("%s: exit code %d, %s", line, code, stderr)
		}
		if err := os.Mkdir(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
		// The dataset is missing, so an error about the output shows that it was checked first.
		for _, bad := range []string{filepath.Join(dir, name), filepath.Join(out, name)} {
			if code, stderr := run(filepath.Join(dir, "missing"), bad); code != exitcode.BadInput || !strings.Contains(stderr, bad) {
				t.Errorf("%s %s: exit code %d, %s", line, bad, code, stderr)
			}
		}
	}
}

func TestCSVFilesKeepNumericClassNames(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	images, out := filepath.Join(dir, "images"), filepath.Join(dir, "out")
	for i, class := range []string{"-1", "007", "3-9"} {
		writeColorImage(t, filepath.Join(images, "train", class, "a.png"), uint64(i), (i+1)%3)
		writeColorImage(t, filepath.Join(images, "val", class, "b.png"), uint64(i+3), (i+1)%3)
	}
	run := cmdtest.Train(t, "train", images, "--model", "simplenet", "--init", writeColorModel(t, dir), "--lr", "1e-9", "--cpu", "--workers", "1",
		"--threads", "1", "--epochs", "1", "--shards", "1", "--pictures=false", "--runs", filepath.Join(dir, "runs"), "--json").Directory
	for _, args := range [][]string{
		{"predict", "--out", out + "/p.csv"}, {"mistakes", "--out", out + "/m.csv"}, {"evaluate", "--out", out},
		{"attack", "--attack", "fgsm", "--out", out}, {"report", "--out", out, "--bundle", out + "/new/report.zip"},
	} {
		if code, _, stderr := cmdtest.Run(append(args, run, "--threads", "1")...); code != 0 {
			t.Fatalf("%v: %s", args, stderr)
		}
	}
	for _, name := range []string{"p", "m", "classes", "fgsm-classes", "images", "confusion", "predictions"} {
		cells := slices.Concat(readCSV(t, filepath.Join(out, name+".csv"))...)
		for _, class := range []string{"-1", "007", "3-9"} {
			if !slices.Contains(cells, class) {
				t.Errorf("%s.csv lacks the class %s: %q", name, class, cells)
			}
		}
	}
}

func TestPredictExplainsMisnamedImages(t *testing.T) {
	t.Parallel()
	images, model := newSmallAttackArgs(t)
	datatest.WriteFile(t, images, "two\nlines.png", nil)
	_, _, stderr := cmdtest.Run(append([]string{"predict", images, "--threads", "1"}, model...)...)
	cmdtest.WantAll(t, stderr, `control character in their names; rename them: two\nlines.png`)
}

func TestMistakesNameTheFilesInParquet(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	type file struct {
		Bytes []byte `parquet:"bytes"`
		Path  string `parquet:"path"`
	}
	type row struct {
		Image file   `parquet:"image"`
		Label string `parquet:"label"`
	}
	var rows []row
	for i, class := range []int{0, 1, 2, 2} { // the last has the label a
		name := fmt.Sprintf("IMG_%d.png", 10+i)
		writeColorImage(t, filepath.Join(dir, name), uint64(i), class)
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		rows = append(rows, row{file{content, name}, string(rune('a' + i%3))})
	}
	table := filepath.Join(t.TempDir(), "train.parquet")
	if err := parquet.WriteFile(table, rows); err != nil {
		t.Fatal(err)
	}
	args := []string{table, "--checkpoint", writeColorModel(t, dir), "--val-size", "32", "--threads", "1"}
	_, stdout, stderr := cmdtest.Run(append([]string{"mistakes"}, args...)...)
	cmdtest.WantAll(t, stdout+stderr, "1 of 4 images", "train.parquet/3 (IMG_13.png)")

	predict := func(more ...string) string {
		_, stdout, stderr := cmdtest.Run(slices.Concat([]string{"predict"}, args, more)...)
		return stdout + stderr
	}
	cmdtest.WantAll(t, predict("--names"), "train.parquet/3 (IMG_13.png)\t")
	cmdtest.WantAll(t, predict("--top", "1"), "train.parquet/3 2\n")
	out := filepath.Join(dir, "predictions.csv")
	cmdtest.WantAll(t, predict("--json", "--top", "0", "--out", out), `train.parquet/3",`, `"original_name"`, `"IMG_13.png"`)
	csv, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	cmdtest.WantAll(t, string(csv), "probability_2,original_name", ",IMG_13.png")
}
