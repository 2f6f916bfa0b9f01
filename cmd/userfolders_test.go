package cmd

import (
	"image/png"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/data/datatest"
	"mp/test/cmdtest"
)

// describe returns how mp reads a dataset, with all notes on files that it leaves out.
func describe(t *testing.T, dir string) string {
	t.Helper()
	stdout, stderr := cmdtest.RunData(t, 0, "describe", dir)
	return stdout + stderr
}

// writeResults writes what would otherwise become a class and the labels.
func writeResults(t *testing.T, dir string) {
	t.Helper()
	cmdtest.NoiseFolder(t, filepath.Join(dir, "sheets"), 50, 54, png.NoCompression)
	datatest.WriteFile(t, dir, "images.csv", []byte("image,label\ncat/00.png,dog\ndog/01.png,cat\n"))
}

func TestNoOutputChangesADataset(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.NoiseFolder(t, "photos", 0, 8, png.NoCompression)
	want, checked := describe(t, "photos"), 0
	for _, command := range listCommands() {
		var lines [][]string // OUTPUT stands for the path
		for _, name := range cli.OutputFlags() {
			if f := command.Flags().Lookup(name); f != nil && f.Value.Type() == "string" {
				lines = append(lines, []string{"--" + name, "OUTPUT"})
			}
		}
		if strings.HasSuffix(command.Use, " OUT") {
			lines = append(lines, []string{"model", "OUTPUT"})
		}
		isNewDataset := command.Annotations[cli.NewDataset] != ""
		if isNewDataset || slices.Contains([]string{"man", "backup"}, command.Name()) {
			lines = append(lines, []string{"OUTPUT"})
		}
		for _, line := range lines {
			for _, path := range []string{"photos", "photos/results", "photos/cat/new/results"} {
				if path == "photos" && len(line) == 1 && isNewDataset {
					continue // refused; see below
				}
				e := cli.NewEnv(io.Discard, io.Discard, noEnv)
				args := append(strings.Fields(command.CommandPath())[1:], append(slices.Clone(line[:len(line)-1]), path)...)
				root := newTree(e)
				c, _, _ := root.Find(args)
				c.Args, c.RunE = cobra.ArbitraryArgs, func(*cobra.Command, []string) error {
					writeResults(t, path)
					return nil
				}
				e.ProtectFiles(c)
				root.SetArgs(args)
				if err := root.Execute(); err != nil || describe(t, "photos") != want {
					t.Fatalf("after mp %v (%v), the dataset is\n%s\nwant\n%s", args, err, describe(t, "photos"), want)
				}
				for _, written := range []string{"sheets", "images.csv", "results", "cat/new"} {
					if err := os.RemoveAll(filepath.Join("photos", written)); err != nil {
						t.Fatal(err)
					}
				}
				checked++
			}
		}
	}
	if checked < 50 {
		t.Errorf("checked only %d outputs", checked)
	}
	// The list still names these, but they are the user's.
	cmdtest.NoiseFolder(t, "photos/results", 50, 54, png.NoCompression)
	stdout, _ := cmdtest.RunData(t, 0, "describe", "photos", "--labels", "folders", "--ignore", "folder1")
	cmdtest.WantAll(t, stdout, "cat, dog, results")
}

func TestNoWarningAboutOwnFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.NoiseFolder(t, "photos", 0, 20, png.NoCompression)
	cmdtest.RunData(t, 0, "pack", "photos")
	for _, name := range []string{".mp-extra/train.pack.made", "runs/first/job.yaml", "runs/first/metrics.jsonl"} {
		datatest.WriteFile(t, "photos", name, nil)
	}
	weights := cmdtest.UntrainedNetwork(t, ".", "simplenet", 2)
	predict := func() string {
		code, _, stderr := cmdtest.Run("predict", "photos", "--checkpoint", weights, "--val-size", "32", "--threads", "1", "--out", "photos/cat/predictions.csv")
		if code != 0 {
			t.Fatal(stderr)
		}
		return stderr
	}
	if stderr := predict() + predict(); strings.Contains(stderr, "skipped") {
		t.Errorf("got a warning about mp's files:\n%s", stderr)
	}
	datatest.WriteFile(t, "photos", "cat/notes.txt", nil)
	cmdtest.WantAll(t, predict(), "are hidden: cat/notes.txt\n")
}

func TestFlagsThatWriteAreDeclared(t *testing.T) {
	writes := regexp.MustCompile(`^(output (file|directory)|(also )?(write|save) .* to (this|a) )`)
	forEachFlag(func(_ *cobra.Command, f *pflag.Flag, name string) {
		if f.Value.Type() == "string" && writes.MatchString(f.Usage) && !slices.Contains(cli.OutputFlags(), f.Name) {
			t.Errorf("%s names an output: add it to cli.OutputFlags", name)
		}
	})
}

func TestNewDatasetsDoNotHideImages(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.NoiseFolder(t, "photos", 0, 8, png.NoCompression)
	want, checked := describe(t, "photos"), 0
	for _, c := range listCommands() {
		if c.Annotations[cli.NewDataset] != "" {
			checked++
			if _, err := invoke(c, nil, "photos"); exitCode(err) != 64 || !strings.Contains(err.Error(), "choose a new folder") {
				t.Errorf("%s photos: got %v", c.CommandPath(), err)
			}
		}
	}
	if checked < 3 {
		t.Errorf("checked only %d commands", checked)
	}
	datatest.WriteFile(t, "notes", "figure.jpg", datatest.JPEG(t, 1))
	_, stderr := cmdtest.RunData(t, 0, "synth", "notes", "--classes", "2", "--train-images", "2", "--val-images", "2")
	cmdtest.WantAll(t, stderr, "warning: notes already has images (figure.jpg)")
	// From inside the folder, with the default of --out.
	t.Chdir("photos")
	cmdtest.RunData(t, 0, "synth", "shapes", "--classes", "2", "--train-images", "2", "--val-images", "2")
	cmdtest.RunData(t, 0, "show", ".")
	for _, name := range []string{"job.yaml", "metrics.jsonl", ".arriving/x", "pictures/1.png"} {
		datatest.WriteFile(t, "runs/20260102-030405-first", name, nil)
	}
	cmdtest.WantAll(t, describe(t, "shapes"), "synth_000")
	t.Chdir("..")
	if got := describe(t, "photos"); got != want {
		t.Errorf("the dataset is\n%s\nwant\n%s", got, want)
	}
}
