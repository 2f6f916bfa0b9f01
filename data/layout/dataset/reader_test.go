package dataset_test

import (
	"os"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

func TestExternalValidationData(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "cat/1.jpg", "dog/1.jpg")
	other := layouttest.WriteEmptyFiles(t, "folders/cat/1.jpg", "folders/dog/2.jpg", "flat/1.jpg",
		"whole/train/cat/1.jpg", "whole/train/dog/1.jpg", "whole/val/dog/3.jpg")
	datatest.WriteFile(t, other, "flat/labels.csv", []byte("1.jpg,dog\n"))
	datatest.WriteFile(t, other, "more.zip", layouttest.ZipBytes(t, datatest.Member{Name: "cat/4.jpg", Content: "c"}))
	for name, want := range map[string][]string{
		"folders": {"cat: folders/cat/1.jpg", "dog: folders/dog/2.jpg"}, "flat": {"dog: flat/1.jpg"}, "flat/labels.csv": {"dog: flat/1.jpg"},
		"whole": {"dog: whole/val/dog/3.jpg"}, "more.zip": {"cat: more.zip.unpacked/cat/4.jpg"},
	} {
		r, err := layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ValData: filepath.Join(other, name)}})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		layouttest.WantStrings(t, name, layouttest.LabeledNames(t, r, data.Val), want...)
		layouttest.WantStrings(t, name, layouttest.LabeledNames(t, r, data.Train), "cat: cat/1.jpg", "dog: dog/1.jpg")
	}
}

func TestOversizedTable(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "cat/1.jpg", "dog/1.jpg", "labels.txt")
	if err := os.Truncate(filepath.Join(dir, "labels.txt"), tables.MaxTable+1); err != nil {
		t.Fatal(err)
	}
	_, err := layout.Open(t.Context(), dir, reading.Options{})
	datatest.WantError(t, err, "labels.txt: it has 1073741825 bytes, and the limit is 1073741824")
}
