package evaluation

import (
	"bytes"
	"fmt"
	"image/png"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/data"
	"mp/data/datatest"
	"mp/data/pack"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

func writeNoiseImage(t *testing.T, dir, name string, seed int) {
	t.Helper()
	var b bytes.Buffer
	if err := png.Encode(&b, cmdtest.Noise(uint64(seed))); err != nil {
		t.Fatal(err)
	}
	datatest.WriteFile(t, dir, name, b.Bytes())
}

// trainOneEpoch returns the run of a tiny network on dir.
func trainOneEpoch(t *testing.T, dir string, flags ...string) string {
	t.Helper()
	args := cmdtest.TinyTrainArgs(t)
	args[1] = dir
	return cmdtest.Train(t, slices.Concat(args, []string{"--epochs", "1", "--batch-size", "8"}, flags)...).Directory
}

func wantEvaluation(t *testing.T, images int, warning string, args ...string) eval.Result {
	t.Helper()
	got := cmdtest.Evaluate(t, args...)
	if got.Images != images {
		t.Errorf("%v: evaluated %d images, want %d", args[1:], got.Images, images)
	}
	if warning == "" && len(got.Warnings) > 0 || warning != "" && !hasWarning(got.Warnings, warning) {
		t.Errorf("%v: got the warnings %q, want %q", args[1:], got.Warnings, warning)
	}
	return got
}

func TestCrossValidationUsesTheFoldsOfScikitLearn(t *testing.T) {
	// The validation indices of StratifiedKFold(5, shuffle=True, random_state=0).split(y, y), with y = [i % 3 for i in range(43)].
	folds := [][]int{
		{0, 1, 13, 18, 20, 29, 36, 40, 41},
		{4, 7, 11, 15, 22, 33, 35, 38, 39},
		{2, 3, 5, 6, 17, 27, 28, 34, 37},
		{8, 9, 16, 19, 23, 24, 30, 31},
		{10, 12, 14, 21, 25, 26, 32, 42},
	}
	const images = 43
	dir, classes, want := t.TempDir(), []string{"cat", "dog", "ox"}, make([]map[data.Split][]string, len(folds))
	for k, val := range folds {
		table := []byte("image,label,split\n")
		want[k] = map[data.Split][]string{}
		for i := range images {
			name, split := fmt.Sprintf("images/%02d.png", i), data.Train
			writeNoiseImage(t, dir, name, i)
			if slices.Contains(val, i) {
				split = data.Val
			}
			table, want[k][split] = fmt.Appendf(table, "%s,%s,%s\n", name, classes[i%3], split), append(want[k][split], name+" "+classes[i%3])
		}
		datatest.WriteFile(t, dir, fmt.Sprintf("fold%d.csv", k), table)
	}
	test := cmdtest.NoiseFolder(t, filepath.Join(dir, "test"), 100, 106, png.DefaultCompression)
	var runs, ensemble []string
	for k := range folds {
		run := trainOneEpoch(t, dir, "--labels", fmt.Sprintf("fold%d.csv", k), "--split-column", "split")
		runs, ensemble = append(runs, run), append(ensemble, "--checkpoint", run)
		start := metrics.LastStart(run)
		for split, hash := range map[data.Split]string{data.Train: start.TrainSHA256, data.Val: start.ValSHA256} {
			p := pack.OpenByHash([]string{dir}, split, hash)
			var got []string
			for i := range p.Len() {
				got = append(got, p.Name(i)+" "+p.Classes()[p.Label(i)])
			}
			p.Close()
			if !slices.Equal(got, want[k][split]) {
				t.Errorf("fold %d, %s: got %q, want %q", k, split, got, want[k][split])
			}
		}
	}
	for k, run := range runs { // only the last fold's packs are left
		wantEvaluation(t, len(folds[k]), "", run)
	}
	wantEvaluation(t, 6, "", append([]string{test}, ensemble...)...)
	wantEvaluation(t, 6, "", runs[0], "--split", "test")
	wantEvaluation(t, 9, "9 of the 9 evaluated images duplicate", runs[0], "--labels", "fold1.csv")
}

func TestEvaluationFindsTheRunsSplitByContent(t *testing.T) {
	for _, store := range []string{pack.StoreRaw, pack.StoreJPEG, pack.StoreWhole} {
		t.Run(store, func(t *testing.T) {
			dir := cmdtest.NoiseFolder(t, t.TempDir(), 0, 40, png.DefaultCompression)
			run := trainOneEpoch(t, dir, "--store", store)
			before := wantEvaluation(t, 4, "", run)
			if err := os.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
			leaky := cmdtest.NoiseFolder(t, t.TempDir(), 0, 50, png.DefaultCompression)
			wantEvaluation(t, 50, "36 of the 50 evaluated images duplicate", run, leaky)
			for i := range 60 { // the names of the images are exchanged, and there are new ones
				writeNoiseImage(t, dir, fmt.Sprintf("%s/%02d.png", []string{"cat", "dog"}[i%2], (i+14)%60), i)
			}
			if after := wantEvaluation(t, 4, "", run); math.Abs(after.Loss-before.Loss) > 1e-4 {
				t.Errorf("after renaming, the loss is %v, want %v", after.Loss, before.Loss)
			}

			moved := filepath.Join(t.TempDir(), "moved")
			if err := os.Rename(dir, moved); err != nil {
				t.Fatal(err)
			}
			if after := wantEvaluation(t, 4, "", run, moved, "--split", "val"); math.Abs(after.Loss-before.Loss) > 1e-4 {
				t.Errorf("after moving, the loss is %v, want %v", after.Loss, before.Loss)
			}
		})
	}
}

func TestSplitsThatAreAddedLaterKeepTheRunsValidationImages(t *testing.T) {
	for _, folder := range []string{"test", "val"} {
		t.Run(folder, func(t *testing.T) {
			dir := t.TempDir()
			cmdtest.NoiseFolder(t, filepath.Join(dir, "train"), 0, 40, png.DefaultCompression)
			run := trainOneEpoch(t, dir)
			before := wantEvaluation(t, 4, "", run)

			added := cmdtest.NoiseFolder(t, filepath.Join(dir, folder), 100, 106, png.DefaultCompression)
			if after := wantEvaluation(t, 4, "", run); after.Loss != before.Loss {
				t.Errorf("the loss is %v, want %v", after.Loss, before.Loss)
			}
			wantEvaluation(t, 36, "36 of the 36", run, "--split", "train")
			wantEvaluation(t, 6, "", run, added)
			if folder == "test" {
				wantEvaluation(t, 6, "", run, "--split", "test")
			}

			moved := filepath.Join(t.TempDir(), "moved")
			if err := os.Rename(dir, moved); err != nil {
				t.Fatal(err)
			}
			wantEvaluation(t, 4, "", run, moved)
		})
	}
}

func renameIn(t *testing.T, dir, from, to string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, to)), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
		t.Fatal(err)
	}
}

func TestRunKeepsItsSplitAfterTheClassesMoveIntoTrain(t *testing.T) {
	dir := cmdtest.NoiseFolder(t, t.TempDir(), 0, 40, png.DefaultCompression)
	run := trainOneEpoch(t, dir)
	renameIn(t, dir, "cat", "train/cat")
	renameIn(t, dir, "dog", "train/dog")
	cmdtest.NoiseFolder(t, filepath.Join(dir, "test"), 100, 106, png.DefaultCompression)

	wantEvaluation(t, 4, "", run)
	wantEvaluation(t, 6, "", run, "--split", "test")
}

func TestSwappedValidationAndTestFoldersAreReported(t *testing.T) {
	dir := t.TempDir()
	cmdtest.NoiseFolder(t, filepath.Join(dir, "train"), 0, 40, png.DefaultCompression)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "val"), 50, 58, png.DefaultCompression)
	cmdtest.NoiseFolder(t, filepath.Join(dir, "test"), 100, 106, png.DefaultCompression)
	run := trainOneEpoch(t, dir)
	renameIn(t, dir, "val", "valid")
	wantEvaluation(t, 8, "", run)
	wantEvaluation(t, 6, "", run, "--split", "test")

	renameIn(t, dir, "test", "validation")
	renameIn(t, dir, "valid", "test")
	wantEvaluation(t, 6, "are not those on which the run validated", run)
	wantEvaluation(t, 8, "validated on 8 of these 8 test images", run, "--split", "test")
}

func TestTestTableNeverLabelsTheTrainingImages(t *testing.T) {
	dir := t.TempDir()
	writeSplit := func(folder, table string, images, shift int) {
		text := []byte("file,label\n")
		for i := range images {
			writeNoiseImage(t, dir, fmt.Sprintf("%s/%d.png", folder, i), 100*shift+i)
			text = fmt.Appendf(text, "%d.png,%s\n", i, []string{"cat", "dog"}[(i+shift)%2])
		}
		datatest.WriteFile(t, dir, table, text)
	}
	writeSplit("images", "labels.csv", 40, 0)
	run := trainOneEpoch(t, dir)

	writeSplit("test", "test.csv", 10, 1)
	wantEvaluation(t, 4, "", run)
	wantEvaluation(t, 10, "", run, "--split", "test")

	if err := os.RemoveAll(filepath.Join(dir, "test")); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := cmdtest.Run("evaluate", run, "--split", "test")
	if code == 0 {
		t.Error("the labels of test.csv were applied to the training images")
	}
	if want := "it has no test images"; !strings.Contains(stderr, want) {
		t.Errorf("got %q, want %q", stderr, want)
	}
}

func TestEvaluationAfterDeletingAnImageWithANamesake(t *testing.T) {
	dir := t.TempDir()
	table := []byte("id,label\n")
	for i := 1; i <= 40; i++ {
		writeNoiseImage(t, dir, fmt.Sprintf("train/%d.png", i), i)
		writeNoiseImage(t, dir, fmt.Sprintf("test/%d.png", i), 100+i)
		table = fmt.Appendf(table, "%d,%s\n", i, []string{"cat", "dog"}[i%2])
	}
	datatest.WriteFile(t, dir, "trainLabels.csv", table)
	run := trainOneEpoch(t, dir)
	before := wantEvaluation(t, 4, "", run)

	p := pack.OpenByHash([]string{dir}, data.Train, metrics.LastStart(run).TrainSHA256)
	trained := p.Name(0)
	p.Close()
	if err := os.Remove(filepath.Join(dir, trained)); err != nil {
		t.Fatal(err)
	}
	if after := wantEvaluation(t, 4, "", run); after.Loss != before.Loss {
		t.Errorf("the loss is %v, want %v", after.Loss, before.Loss)
	}
}

func TestAnyLabeledSubsetIsATestSet(t *testing.T) {
	dir := t.TempDir()
	for i := range 36 {
		writeNoiseImage(t, dir, fmt.Sprintf("%s/%d/%d.png", []string{"train", "test"}[i/30], 1+i%3, i), i)
	}
	run := trainOneEpoch(t, dir, "--val-split", "10%")
	wantEvaluation(t, 3, "", run)
	wantEvaluation(t, 6, "", run, "--split", "test")
	wantEvaluation(t, 27, "27 of the 27", run, "--split", "train")
	_, api := startUI(t, run)
	if got := loadResults(t, api+"test"); got.Results.Images != 6 || !got.Results.HasTest {
		t.Errorf("mp ui: got %+v, want 6 test images", got)
	}
	flat := []string{"images/a.png", "images/b.png", "images/c.png"}
	for name, c := range map[string]struct {
		files  []string
		tables map[string]string
		flags  []string
		want   string // the class and the number of its images
	}{
		"one image":                {files: []string{"2/a.png"}, want: "2:1 "},
		"one class in test":        {files: []string{"test/3/a.png", "test/3/b.png"}, want: "3:2 "},
		"a class only in val":      {files: []string{"train/1/a.png", "train/2/b.png", "val/3/c.png", "val/1/d.png"}, want: "1:1 3:1 "},
		"unknown training classes": {files: []string{"train/1/a.png", "train/9/b.png", "val/1/c.png"}, want: "1:1 "},
		"labels from 1":            {files: flat, tables: map[string]string{"labels.csv": "a.png,1\nb.png,2\nc.png,3"}, want: "1:1 2:1 3:1 "},
		"one label":                {files: flat, tables: map[string]string{"labels.csv": "a.png,1\nb.png,1\nc.png,1"}, want: "1:3 "},
		"only a test table":        {files: flat, tables: map[string]string{"test.csv": "a.png,1\nb.png,3\nc.png,3"}, want: "1:1 3:2 "},
		"a named test table": {
			files: flat, tables: map[string]string{"train.csv": "a.png,1", "val.csv": "b.png,2", "test.csv": "c.png,3"},
			flags: []string{"--labels", "test.csv"}, want: "3:1 ",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, got := t.TempDir(), ""
			for i, file := range c.files {
				writeNoiseImage(t, dir, file, 100+i)
			}
			for file, rows := range c.tables {
				datatest.WriteFile(t, dir, file, []byte("image,label\n"+rows+"\n"))
			}
			for _, class := range cmdtest.Evaluate(t, append([]string{run, dir}, c.flags...)...).PerClass {
				if class.Support > 0 {
					got += fmt.Sprintf("%s:%d ", class.Name, class.Support)
				}
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
