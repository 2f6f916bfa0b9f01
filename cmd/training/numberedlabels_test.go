package training

import (
	"bytes"
	"fmt"
	"image/png"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/localcluster"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// writeLabeled writes a table with the given labels, and noise images that depend only on seed and row.
func writeLabeled(t *testing.T, seed uint64, labels ...string) (dir string) {
	dir = t.TempDir()
	text := "image,label\n"
	for i := range 4 * len(labels) {
		var file bytes.Buffer
		if err := png.Encode(&file, cmdtest.Noise(seed+uint64(i))); err != nil {
			t.Fatal(err)
		}
		datatest.WriteFile(t, dir, fmt.Sprintf("images/p%d.png", seed+uint64(i)), file.Bytes())
		text += fmt.Sprintf("p%d.png,%s\n", seed+uint64(i), labels[i%len(labels)])
	}
	datatest.WriteFile(t, dir, "labels.csv", []byte(text))
	return dir
}

func listTinyArgs(t *testing.T, data string, more ...string) []string {
	return append([]string{"train", data, "--cpu", "--model", "resnet8", "--image-size", "16", "--batch-size", "4", "--epochs", "1",
		"--threads", "1", "--workers", "1", "--pictures=false", "--http", "none", "--json", "--runs", t.TempDir()}, more...)
}

func TestOtherTablesCountFromOneLikeTheDataset(t *testing.T) {
	t.Parallel()
	data := writeLabeled(t, 0, "1", "2", "3")
	datatest.WriteFile(t, data, "classes.txt", []byte("rose\nlily\ntulip\n"))
	numbered := writeLabeled(t, 100, "1", "2")
	named := writeLabeled(t, 100, "rose", "lily")

	got := cmdtest.Train(t, listTinyArgs(t, data, "--extra-data", numbered, "--extra-fraction", "0.5")...)
	want := cmdtest.Train(t, listTinyArgs(t, data, "--extra-data", named, "--extra-fraction", "0.5")...)
	if got.SHA256 != want.SHA256 {
		t.Errorf("numbered extra data gives the weights %s, and the same with names %s", got.SHA256, want.SHA256)
	}

	for numbers, names := range map[string]string{numbered: named, writeLabeled(t, 100, "1", "2", "3"): writeLabeled(t, 100, "rose", "lily", "tulip")} {
		if a, b := cmdtest.Evaluate(t, got.Directory, numbers), cmdtest.Evaluate(t, got.Directory, names); a.Loss != b.Loss {
			t.Errorf("the loss is %v with numbers, and %v with names", a.Loss, b.Loss)
		}
	}
}

func TestDatasetIsNamedAndMovedAfterTraining(t *testing.T) {
	t.Parallel()
	data := writeLabeled(t, 0, "0", "1", "2")
	run := cmdtest.Train(t, listTinyArgs(t, data)...).Directory
	want := cmdtest.Evaluate(t, run)

	datatest.WriteFile(t, data, "classes.txt", []byte("rose\nlily\ntulip\n"))
	if got := cmdtest.Evaluate(t, run); got.Loss != want.Loss {
		t.Errorf("the loss is %v with class names, and was %v", got.Loss, want.Loss)
	}

	if err := os.Rename(data, filepath.Join(t.TempDir(), "moved")); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := cmdtest.Run("train", "--resume", run, "--epochs", "2", "--http", "none")
	if code != exitcode.BadInput {
		t.Errorf("got the exit code %d, want %d", code, exitcode.BadInput)
	}
	cmdtest.WantAll(t, stderr, "pass its new path")
}

const flowers = "rose\nlily\ntulip\niris\n"

// writeFlowers is writeLabeled with a file of four class names.
func writeFlowers(t *testing.T, seed uint64, labels ...string) (dir string) {
	dir = writeLabeled(t, seed, labels...)
	datatest.WriteFile(t, dir, "classes.txt", []byte(flowers))
	return dir
}

func TestModelRemembersItsNumbering(t *testing.T) {
	t.Parallel()
	data := writeFlowers(t, 0, "1", "2", "3", "4")
	run := cmdtest.Train(t, listTinyArgs(t, data)...).Directory
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}

	batch := writeLabeled(t, 100, "1", "2", "3")
	want := cmdtest.Evaluate(t, run, writeLabeled(t, 100, "rose", "lily", "tulip"))
	if got := cmdtest.Evaluate(t, run, batch); got.Loss != want.Loss {
		t.Errorf("the loss is %v with numbers, and %v with names", got.Loss, want.Loss)
	}

	datatest.WriteFile(t, batch, "README.txt", []byte("Taken in May.\n"))
	_, _, stderr := cmdtest.Run("evaluate", run, batch)
	cmdtest.WantAll(t, stderr, "named as in the training dataset: 1 is rose\n")

	datatest.WriteFile(t, batch, "classes.names", []byte("tulip\nlily\nrose\n"))
	datatest.WriteFile(t, batch, "dataset.yaml", []byte("classes: classes.names\n"))
	want = cmdtest.Evaluate(t, run, writeLabeled(t, 100, "tulip", "lily", "rose"))
	if got := cmdtest.Evaluate(t, run, batch); got.Loss != want.Loss {
		t.Errorf("the loss is %v with classes.names, and %v with names", got.Loss, want.Loss)
	}

}

func TestListOfTheModelsClassesInAnotherOrderIsAQuestion(t *testing.T) {
	t.Parallel()
	run := cmdtest.Train(t, listTinyArgs(t, writeLabeled(t, 0, "lily", "rose", "tulip"))...).Directory
	batch := writeLabeled(t, 100, "0", "1", "2")
	wantLossOf := func(names ...string) {
		t.Helper()
		want := cmdtest.Evaluate(t, run, writeLabeled(t, 100, names...))
		if got := cmdtest.Evaluate(t, run, batch); got.Loss != want.Loss {
			t.Errorf("the loss is %v with numbers, and %v with the names %v", got.Loss, want.Loss, names)
		}
	}

	datatest.WriteFile(t, batch, "order.txt", []byte("lily\nrose\ntulip\n"))
	wantLossOf("lily", "rose", "tulip")

	datatest.WriteFile(t, batch, "order.txt", []byte("tulip\nlily\nrose\n"))
	code, _, stderr := cmdtest.Run("evaluate", run, batch)
	if code != exitcode.BadInput {
		t.Errorf("got the exit code %d, want %d", code, exitcode.BadInput)
	}
	cmdtest.WantAll(t, stderr, "p100.png is tulip", "classes: order.txt", "--ignore order.txt")

	datatest.WriteFile(t, batch, "dataset.yaml", []byte("classes: order.txt\n"))
	wantLossOf("tulip", "lily", "rose")
}

func TestSynsetsApplyToModelsThatHaveThem(t *testing.T) {
	t.Parallel()
	write := func(seed uint64, synsets string, labels ...string) string {
		dir := writeLabeled(t, seed, labels...)
		datatest.WriteFile(t, dir, "synsets.txt", []byte(synsets))
		return dir
	}
	batch := write(100, "lily\nrose\ntulip\n", "0", "1", "2")

	named := cmdtest.Train(t, listTinyArgs(t, write(0, "tulip\nlily\nrose\n", "0", "1", "2"))...)
	if got := cmdtest.Evaluate(t, named.Directory); got.Images != 3 {
		t.Errorf("got %d images, want the 3 that were held out", got.Images)
	}
	numbered := cmdtest.Train(t, listTinyArgs(t, writeLabeled(t, 0, "0", "1", "2"))...)
	for run, labels := range map[string][]string{named.Directory: {"lily", "rose", "tulip"}, numbered.Directory: {"0", "1", "2"}} {
		if got, want := cmdtest.Evaluate(t, run, batch), cmdtest.Evaluate(t, run, writeLabeled(t, 100, labels...)); got.Loss != want.Loss {
			t.Errorf("the loss is %v with synsets, and %v with the labels %v", got.Loss, want.Loss, labels)
		}
	}
}

func TestValDataNoneAppliesOnlyToTheRunsDataset(t *testing.T) {
	t.Parallel()
	write := func(seed uint64) string {
		dir := t.TempDir()
		for split, labels := range map[string][]string{"train": {"lily", "rose", "lily", "rose"}, "val": {"lily", "rose"}} {
			if err := os.CopyFS(filepath.Join(dir, split), os.DirFS(writeLabeled(t, seed+uint64(10*len(labels)), labels...))); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	run := cmdtest.Train(t, listTinyArgs(t, write(0), "--val-data", "none")...).Directory

	if got := cmdtest.Evaluate(t, run, write(100)); got.Images != 8 {
		t.Errorf("another dataset: got %d images, want its 8 validation images", got.Images)
	}
	if got, want := cmdtest.Evaluate(t, run, write(0)), cmdtest.Evaluate(t, run); got.Loss != want.Loss {
		t.Errorf("a copy: got the loss %v, want %v", got.Loss, want.Loss)
	}
}

func TestLabelsFromZeroMayLackClasses(t *testing.T) {
	t.Parallel()
	data := writeFlowers(t, 0, "0", "1", "2", "3")
	train := func(extra string) localcluster.Result {
		return cmdtest.Train(t, listTinyArgs(t, data, "--extra-data", extra, "--extra-fraction", "0.5")...)
	}

	for _, c := range []struct{ numbered, named string }{
		{writeLabeled(t, 100, "0", "1"), writeLabeled(t, 100, "rose", "lily")},
		{writeFlowers(t, 100, "1", "2"), writeLabeled(t, 100, "lily", "tulip")},
	} {
		got := train(c.numbered)
		if want := train(c.named); got.SHA256 != want.SHA256 {
			t.Errorf("numbered extra data gives the weights %s, and the same with names %s", got.SHA256, want.SHA256)
		}
		if a, b := cmdtest.Evaluate(t, got.Directory, c.numbered), cmdtest.Evaluate(t, got.Directory, c.named); a.Loss != b.Loss {
			t.Errorf("the loss is %v with numbers, and %v with names", a.Loss, b.Loss)
		}
	}

	// A source with all numbers is packed without names.
	complete := writeLabeled(t, 100, "0", "1", "2", "3")
	_, stdout, stderr := cmdtest.Run(listTinyArgs(t, data, "--extra-data", complete, "--extra-fraction", "0.5")...)
	cmdtest.WantAll(t, stdout+stderr, "label 0 is rose, 3 is iris")
}

func TestValDataMovesWithTheProject(t *testing.T) {
	project := t.TempDir()
	t.Chdir(project)
	for name, dir := range map[string]string{"photos": writeLabeled(t, 0, "a", "b"), "week2": writeLabeled(t, 100, "a", "b")} {
		if err := os.Rename(dir, name); err != nil {
			t.Fatal(err)
		}
	}
	trained := cmdtest.Train(t, listTinyArgs(t, "photos", "--val-data", "week2", "--runs", "runs")...)
	run := filepath.Join("runs", filepath.Base(trained.Directory))
	want := cmdtest.Evaluate(t, run)

	moved := filepath.Join(t.TempDir(), "moved")
	if err := os.Rename(project, moved); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(filepath.Join(project, "week2"), os.DirFS(writeLabeled(t, 200, "a", "b"))); err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	if got := cmdtest.Evaluate(t, filepath.Join(moved, run)); got.Loss != want.Loss {
		t.Errorf("the loss is %v after the move, and was %v", got.Loss, want.Loss)
	}

	if err := os.RemoveAll(filepath.Join(project, "week2")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(moved)
	cmdtest.Train(t, "train", "--job", filepath.Join(run, "job.yaml"), "--http", "none", "--json")
	keepsBest := func(args ...string) bool {
		code, stdout, stderr := cmdtest.Run(append([]string{"train", "--http", "none", "--resume"}, args...)...)
		if code != exitcode.Done {
			t.Fatalf("got the exit code %d: %s", code, stderr)
		}
		return !strings.Contains(stdout+stderr, "best checkpoint restarts")
	}
	if !keepsBest(run, "--epochs", "2") {
		t.Error("the move has restarted the selection of the best checkpoint")
	}

	t.Chdir(t.TempDir())
	mustSucceed(t, os.Rename(writeLabeled(t, 200, "a", "b"), "week2"))
	if keepsBest(filepath.Join(moved, run), "--epochs", "3", "--val-data", "week2") {
		t.Error("the best checkpoint is kept with other validation images of the same name")
	}
}

func TestResumeFindsItsDatasetFromAnotherDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSucceed(t, os.Rename(writeLabeled(t, 0, "a", "b"), "photos"), os.Rename(writeLabeled(t, 200, "a", "b"), "more"))
	var runs []string
	for _, name := range []string{"here", "elsewhere"} {
		run, err := filepath.Abs(cmdtest.Train(t, listTinyArgs(t, "photos", "--runs", "runs", "--name", name, "--extra-data", "more", "--extra-fraction", "0.5")...).Directory)
		if err != nil {
			t.Fatal(err)
		}
		runs = append(runs, run)
	}
	want := cmdtest.Train(t, "train", "--resume", runs[0], "--epochs", "2", "--http", "none", "--json")

	t.Chdir(t.TempDir())
	if code, _, stderr := cmdtest.Run("verify", runs[1]); code != exitcode.Done {
		t.Errorf("mp verify: got the exit code %d: %s", code, stderr)
	}
	got := cmdtest.Train(t, "train", "--resume", runs[1], "--epochs", "2", "--http", "none", "--json")
	if got.SHA256 != want.SHA256 {
		t.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
	}

	archived := filepath.Join(t.TempDir(), "archived")
	mustSucceed(t, os.Rename(runs[0], archived), os.Rename(writeLabeled(t, 100, "a", "b"), "photos"))
	_, _, stderr := cmdtest.Run("evaluate", archived)
	cmdtest.WantAll(t, stderr, "of a run that is stored elsewhere")
}

func TestEvaluationNamesTheRunsPrecision(t *testing.T) {
	t.Parallel()
	run := cmdtest.Train(t, listTinyArgs(t, writeLabeled(t, 0, "a", "b"), "--precision", "bf16")...).Directory
	for flags, want := range map[string]bool{"--threads=1": true, "--precision=fp32": false} {
		_, stdout, _ := cmdtest.Run("evaluate", run, flags)
		if strings.Contains(stdout, "computed in bf16") != want {
			t.Errorf("%s: got\n%s\nwant bf16 named: %v", flags, stdout, want)
		}
	}
}

func TestRenamedRunResumes(t *testing.T) {
	t.Parallel()
	data := writeLabeled(t, 0, "a", "b")
	original := cmdtest.Train(t, listTinyArgs(t, data)...).Directory
	run := filepath.Join(filepath.Dir(original), "first try é+#1")
	if err := os.CopyFS(run, os.DirFS(original)); err != nil {
		t.Fatal(err)
	}
	want := cmdtest.Train(t, "train", "--resume", original, "--epochs", "2", "--http", "none", "--json")
	got := cmdtest.Train(t, "train", "--resume", run, "--epochs", "2", "--http", "none", "--json")
	if got.SHA256 != want.SHA256 {
		t.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
	}
	if code, _, stderr := cmdtest.Run("verify", run); code != exitcode.Done {
		t.Errorf("mp verify: got the exit code %d: %s", code, stderr)
	}
}

func TestExtraDataUsesItsOwnClassFile(t *testing.T) {
	t.Parallel()
	data := writeLabeled(t, 0, "lily", "rose", "tulip")
	train := func(extra string) string {
		return cmdtest.Train(t, listTinyArgs(t, data, "--extra-data", extra, "--extra-fraction", "0.5")...).SHA256
	}
	numbered := writeLabeled(t, 100, "0", "1", "2")
	datatest.WriteFile(t, numbered, "class_to_idx.json", []byte(`{"tulip": 0, "lily": 1, "rose": 2}`))
	datatest.WriteFile(t, numbered, "dataset.yaml", []byte("classes: class_to_idx.json\n"))
	conventional := writeLabeled(t, 100, "0", "1", "2")
	datatest.WriteFile(t, conventional, "classes.txt", []byte("tulip\nlily\nrose\n"))
	if got, want := train(numbered), train(conventional); got != want {
		t.Errorf("got the weights %s, and %s with classes.txt", got, want)
	}

	unclear := writeLabeled(t, 100, "0", "1", "2")
	datatest.WriteFile(t, unclear, "meta/classes.txt", []byte("tulip\nlily\nrose\n"))
	_, _, stderr := cmdtest.Run(listTinyArgs(t, data, "--extra-data", unclear, "--extra-fraction", "0.5")...)
	cmdtest.WantAll(t, stderr, "meta/classes.txt may name the numeric labels")
}

func TestSavedImagesWithNumericLabelsNeedNoDataset(t *testing.T) {
	t.Parallel()
	named := cmdtest.Train(t, listTinyArgs(t, writeFlowers(t, 0, "1", "2", "3", "4"))...).Directory
	bare := writeLabeled(t, 100, "1", "2", "3", "4")
	numbered := cmdtest.Train(t, listTinyArgs(t, bare)...).Directory
	saved := filepath.Join(t.TempDir(), "saved.safetensors")
	mustRun(t, "attack", numbered, "--attack", "fgsm", "--eps", "0.0000001", "--split", "all", "--threads", "1", "--save", saved)

	want := cmdtest.Evaluate(t, named, bare, "--split", "all", "--precision", "fp32")
	got := cmdtest.Evaluate(t, named, "--on", saved)
	if math.Abs(got.Loss-want.Loss) > 1e-4 {
		t.Errorf("the loss is %v on the saved images, and %v on their dataset", got.Loss, want.Loss)
	}
	other := cmdtest.Train(t, listTinyArgs(t, writeFlowers(t, 200, "1", "2", "3", "4"))...).Directory
	mustRun(t, "evaluate", "--checkpoint", named, "--checkpoint", other, "--on", saved)
}
