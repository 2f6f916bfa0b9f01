package training

import (
	"bytes"
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"testing"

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
