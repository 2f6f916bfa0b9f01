package main

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/test/testutil"
)

// writeGray writes an image of one value, which stands for its class.
func writeGray(t *testing.T, path string, value int) {
	picture := image.NewGray(image.Rect(0, 0, 60, 40))
	copy(picture.Pix, bytes.Repeat([]byte{byte(value)}, len(picture.Pix)))
	if err := writePNG(path, picture); err != nil {
		t.Fatal(err)
	}
}

func writeText(t *testing.T, path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
}

// takeSample returns the sample of source, and the pixel value of each of its classes as mp reads them.
func takeSample(t *testing.T, source string) (sample, map[string]int) {
	before := testutil.Files(t, source)
	dir := filepath.Join(t.TempDir(), "images")
	got, err := writeSample(t.Context(), sampleConfig{source: source, dir: dir, screen: &screen{}})
	if err != nil {
		t.Fatal(err)
	}
	if after := testutil.Files(t, source); !slices.Equal(before, after) {
		t.Errorf("the dataset changed from %v to %v", before, after)
	}

	root, err := layout.Open(t.Context(), dir, reading.Options{})
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]int{}
	for split, want := range map[data.Split]int{data.Train: got.train, data.Val: got.val} {
		entries, _ := root.Entries(split)
		if len(entries) != want {
			t.Errorf("%s has %d images, but the demo reports %d", split, len(entries), want)
		}
		for _, e := range entries {
			file, _ := root.Source(e.Name).Read()
			picture, err := png.Decode(bytes.NewReader(file))
			if err != nil {
				t.Fatal(err)
			}
			red, _, _, _ := picture.At(5, 5).RGBA()
			class := root.Classes()[e.Label]
			if value, isKnown := values[class]; isKnown && value != int(red>>8) {
				t.Errorf("%s has images of two classes", class)
			}
			values[class] = int(red >> 8)
		}
	}
	return got, values
}

func TestSampleHasTenClassesWithTheirLabels(t *testing.T) {
	source := t.TempDir()
	for i := range 20 * 10 {
		class := 100 + i%20
		writeGray(t, filepath.Join(source, fmt.Sprintf("c%d/%d.png", class, i)), class)
	}

	got, values := takeSample(t, source)
	if want := (sample{classes: 10, allClasses: 20, train: 90, val: 10, largestValClass: 1, size: maxImageSize}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for class, value := range values {
		if class != fmt.Sprint("c", value) {
			t.Errorf("%s has the images of c%d", class, value)
		}
	}
}

func TestSampleKeepsClassNames(t *testing.T) {
	for _, names := range [][]string{{"../up", "a/b", "C#", "test", "कुत्ता"}, {"-1", "1"}, {"3", "20", "7"}} {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			source := t.TempDir()
			table := "image,label\n"
			want := map[string]int{}
			for i := range 50 {
				class := i % len(names)
				want[names[class]] = 100 + class
				writeGray(t, filepath.Join(source, fmt.Sprintf("%d.png", i)), 100+class)
				table += fmt.Sprintf("%d.png,%s\n", i, names[class])
			}
			writeText(t, filepath.Join(source, "labels.csv"), table)
			writeText(t, filepath.Join(source, "dataset.yaml"), "label-column: label\n")

			if _, got := takeSample(t, source); !maps.Equal(got, want) {
				t.Errorf("got the classes %v, want %v", got, want)
			}
		})
	}
}

func TestSampleOfArchivedMiniPlaces(t *testing.T) {
	images := t.TempDir()
	source := t.TempDir()
	writeText(t, filepath.Join(source, "categories.txt"), "/a/abbey 0\n/b/bar 1\n")
	for split, name := range map[string]string{"train": "train/%c/%08d.jpg", "val": "val/%c%08d.jpg"} {
		var list strings.Builder
		for i := range 6 {
			path := fmt.Sprintf(name, 'a'+i%2, i)
			writeGray(t, filepath.Join(images, path), 255*(i%2))
			fmt.Fprintln(&list, path, i%2)
		}
		writeText(t, filepath.Join(source, split+".txt"), list.String())
		if out, err := exec.CommandContext(t.Context(), "tar", "-czf", filepath.Join(source, split+".tar.gz"), "-C", images, split).CombinedOutput(); err != nil {
			t.Fatalf("tar: %v\n%s", err, out)
		}
	}

	got, values := takeSample(t, source)
	if want := (sample{classes: 2, allClasses: 2, train: 6, val: 6, largestValClass: 3, size: maxImageSize, isBlackAndWhite: true}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if values["bar"] != 255 {
		t.Errorf("got the classes %v, want a white bar", values)
	}
}
