package layouts

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/fspath"
)

// listReading returns the split and the class of each image.
func listReading(root *layout.Root) (lines []string) {
	for _, split := range root.Splits() {
		entries, _ := root.Entries(split) // the dataset has this split
		for _, e := range entries {
			if e.Label >= 0 {
				lines = append(lines, fmt.Sprint(split, " ", e.Name, " ", root.Classes()[e.Label]))
			}
		}
	}
	return lines
}

// drawStrayFile returns the name and the text of a file to which no standard layout gives a role. It may describe any of the images.
func drawStrayFile(r *rand.Rand, images, classes []string) (name, text string) {
	pick := func(values ...string) string { return values[r.IntN(len(values))] }
	name = pick("sub", "results", "submission", "predictions", "labels_old", "labels - Copy", "val_preds", "test_scores", "train_clean",
		"folds", "splits", "notes", "names", "class_to_idx", "mapping", "annotations", "data", "solution") + pick(".csv", ".csv", ".txt", ".tsv")
	if r.IntN(3) == 0 {
		name = path.Join(path.Dir(pick(images...)), name)
	}

	spell := []func(string) string{path.Clean, path.Base, naming.Stem}[r.IntN(3)]
	text = pick("id,label\n", "file,class\n", "image,split\n", "")
	values := [][]string{classes, {"0", "1", "2"}, {"train", "val", "test"}}[r.IntN(3)]
	first := r.IntN(len(images))
	for _, image := range [][]string{images, images[first:], images[:first], nil}[r.IntN(4)] {
		text += spell(image) + "," + pick(values...) + "\n"
	}
	if !strings.Contains(text, ",") || r.IntN(8) == 0 { // another numbering of the classes
		text = ""
		for i, at := range r.Perm(len(classes)) {
			text += fmt.Sprintf("%d,%s\n", i, classes[at])
		}
	}
	return name, text
}

func TestStrayFileChangesNothingOrStops(t *testing.T) {
	const filesPerDataset = 8
	scratch := scratchDir(t)
	counts := map[bool]int{} // by whether the dataset still opens
	for i := range *numLayouts {
		d := generate(*firstSeed+uint64(i), nil)
		dir := filepath.Join(scratch, "case")
		must(os.RemoveAll(dir))
		writeFiles(t, d, dir)
		c := command{path: filepath.Join(dir, d.path), flags: d.flags}
		before, err := c.open(t.Context(), dir, reading.Options{})
		if err != nil {
			continue
		}

		var images []string
		for _, split := range before.Splits() {
			entries, _ := before.Entries(split) // the dataset has this split
			for _, e := range entries {
				images = append(images, e.Name)
			}
		}

		r := d.rand("stray files")
		for range filesPerDataset {
			name, text := drawStrayFile(r, images, before.Classes())
			file := filepath.Join(before.Dir(), name)
			if fspath.Exists(file) || os.WriteFile(file, []byte(text), 0o644) != nil { // images in containers have no folder
				continue
			}

			after, err := c.open(t.Context(), dir, reading.Options{})
			counts[err == nil]++
			if err != nil && !errors.Is(err, data.ErrData) {
				t.Errorf("seed %d with %s: %v is not reported as bad input", d.seed, name, err)
			}
			if err == nil && !slices.Equal(listReading(after), listReading(before)) {
				t.Errorf("seed %d: %s changes the reading from\n%sto\n%s", d.seed, name, before.Description(), after.Description())
			}
			must(os.Remove(file))
		}
	}
	if *numLayouts >= 100 && min(counts[true], counts[false]) < *numLayouts/4 {
		t.Errorf("%d datasets opened and %d stopped, want many of both", counts[true], counts[false])
	}
}
