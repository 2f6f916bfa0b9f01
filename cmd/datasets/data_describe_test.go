package datasets

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/run/metrics"
	"mp/test/cmdtest"
)

// A run keeps its dataset flags after other flags have rebuilt the packs, and the output of `mp
// data describe` is equivalent to the flags.
func TestRunKeepsDatasetFlags(t *testing.T) {
	t.Parallel()
	dir, runs := t.TempDir(), t.TempDir()
	table := "file,shape,colour,patient\n"
	for i := range 48 {
		datatest.WriteFile(t, dir, fmt.Sprintf("images/%d.png", i), encodeJPEG(t, cmdtest.Noise(uint64(i))))
		table += fmt.Sprintf("%d.png,s%d,c%d,p%d\n", i, i%2, i/2%2, i/4)
	}
	datatest.WriteFile(t, dir, "metadata.csv", []byte(table))
	_, stderr := cmdtest.RunData(t, 64, "pack", dir)
	cmdtest.WantAll(t, stderr, "--label-column shape", "--label-column colour")

	flags := []string{"--label-column", "shape", "--group-column", "patient"}
	train := []string{"train", "--cpu", "--workers", "1", "--threads", "1", "--json"}
	first := append(append([]string{dir}, flags...), "--epochs", "1", "-b", "8", "--pictures=false", "--runs", runs)
	run := cmdtest.Train(t, append(train, first...)...)
	shapes, err := os.ReadFile(filepath.Join(dir, "train-32.pack"))
	if err != nil {
		t.Fatal(err)
	}
	stdout, _ := cmdtest.RunData(t, 0, "pack", dir, "--label-column", "colour")
	cmdtest.WantAll(t, stdout, "label=colour", "next: mp train "+dir+" --label-column colour")
	if code, _, stderr := cmdtest.Run("train", dir, "--dry-run"); code != 64 || !strings.Contains(stderr, "--label-column") {
		t.Errorf("training on the packs of an ambiguous dataset: exit code %d, %s", code, stderr)
	}

	original := metrics.LastStart(run.Directory).TrainSHA256
	run = cmdtest.Train(t, append(train, "--resume", run.Directory, "--epochs", "2")...)
	if resumed := metrics.LastStart(run.Directory).TrainSHA256; resumed != original {
		t.Errorf("the resumed run trained on the pack %s, want %s", resumed, original)
	}
	if got := cmdtest.Evaluate(t, run.Directory); got.Split != "val" || got.Images%4 != 0 || got.Top1 != run.BestTop1 {
		t.Errorf("the run has top-1 %g, evaluate %+v", run.BestTop1, got)
	}

	description, _ := cmdtest.RunData(t, 0, append([]string{"describe", dir}, flags...)...)
	datatest.WriteFile(t, dir, "dataset.yaml", []byte(description))
	cmdtest.RunData(t, 0, "pack", dir)
	if now, err := os.ReadFile(filepath.Join(dir, "train-32.pack")); err != nil || string(now) != string(shapes) {
		t.Errorf("the description and its flags give different packs, %v:\n%s", err, description)
	}
}

// A run is resumed and evaluated on the reading that it started with, even without its packs and
// although a new run would be asked about the masks.
func TestRunKeepsItsReading(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i := range 32 {
		name := fmt.Sprintf("%c/session%d/%d%s.jpg", 'A'+i/2%2, i/4%2, i/2, []string{"", "_mask"}[i%2])
		datatest.WriteFile(t, dir, name, encodeJPEG(t, cmdtest.Noise(uint64(i))))
	}
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("images: ."))
	train := []string{"train", "--cpu", "--workers", "1", "--threads", "1", "--json"}
	run := cmdtest.Train(t, append(train, dir, "--model", "smallnet", "--epochs", "1", "-b", "8", "--pictures=false", "--runs", t.TempDir())...)
	packs, _ := filepath.Glob(filepath.Join(dir, "*.*"))
	for _, name := range packs { // and dataset.yaml
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
	_, stderr := cmdtest.RunData(t, 64, "describe", dir)
	cmdtest.WantAll(t, stderr, "--filter 'suffix!=mask'")
	stdout, _ := cmdtest.RunData(t, 0, "describe", dir, "--verbose", "--filter", "suffix!=mask", "--labels", "folders")
	cmdtest.WantAll(t, strings.Join(strings.Fields(stdout), " "), "2: A, B", "folder1 label flag", "suffix filter flag")

	run = cmdtest.Train(t, append(train, "--resume", run.Directory, "--epochs", "2")...)
	if got := cmdtest.Evaluate(t, run.Directory); got.Split != "val" || got.Top1 != run.BestTop1 {
		t.Errorf("the run has top-1 %g, evaluate %+v", run.BestTop1, got)
	}
}
