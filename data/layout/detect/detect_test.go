package detect_test

import (
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func TestFolderForEachClass(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "dog/2.JPG", "dog/10.png", "cat/a.jpeg", "cat/deep/b.webp", "Zebra/1.tiff", "Zebra/2.gif",
		"cat/._a.jpeg", "cat/.DS_Store", "cat/Thumbs.db",
		"__MACOSX/cat/a.jpeg", ".git/1.jpg", "cat/IMG_1.HEIC", "cat/notes.md", "loose.bmp", "empty/readme",
		"runs/20260102-first/job.yaml", "runs/20260102-first/metrics.jsonl", "runs/20260102-first/pictures/1.png")
	datatest.WriteFile(t, dir, "dataset.yaml", []byte("labels: folders\n"))
	r := layouttest.MustOpen(t, dir, "none")
	layouttest.WantStrings(t, "classes", r.Classes(), "Zebra", "cat", "dog")
	layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train),
		"Zebra: Zebra/1.tiff", "Zebra: Zebra/2.gif", "cat: cat/a.jpeg", "cat: cat/deep/b.webp", "dog: dog/10.png", "dog: dog/2.JPG")
	summary := strings.Join(r.Summary(), "\n")
	for _, part := range []string{
		"a folder for each class", "3: Zebra, cat, dog", "6 images, 2 per class", "1 image outside the class folders, such as loose.bmp",
		"1 HEIC or AVIF photograph, such as cat/IMG_1.HEIC: save them as JPEG", "2 other files, such as ",
		"examples    Zebra/1.tiff: Zebra",
	} {
		if !strings.Contains(summary, part) {
			t.Errorf("summary:\n%s\nwant %q in it", summary, part)
		}
	}
}

func TestFoldersOfSplits(t *testing.T) {
	for _, val := range []string{"val", "valid", "Validation", "test"} {
		dir := layouttest.WriteEmptyFiles(t, "set/training/cat/1.jpg", "set/training/dog/2.jpg", "set/"+val+"/dog/3.jpg", "set/"+val+"/dog/4.jpg")
		r := layouttest.MustOpen(t, dir, "")
		layouttest.WantStrings(t, val, layouttest.LabeledNames(t, r, data.Val), "dog: set/"+val+"/dog/3.jpg", "dog: set/"+val+"/dog/4.jpg")
		layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train), "cat: set/training/cat/1.jpg", "dog: set/training/dog/2.jpg")
	}
	dir := layouttest.WriteEmptyFiles(t, "train/cat/1.jpg", "train/dog/2.jpg", "val/val/cat/3.jpg", "val/val/dog/4.jpg", "test/5.jpg", "test/6.jpg")
	r := layouttest.MustOpen(t, dir, "")
	layouttest.WantStrings(t, "images of val/val", layouttest.LabeledNames(t, r, data.Val), "cat: val/val/cat/3.jpg", "dog: val/val/dog/4.jpg")
	layouttest.WantStrings(t, "test images", layouttest.LabeledNames(t, r, data.Test), "?: test/5.jpg", "?: test/6.jpg")

	valOnly := layouttest.MustOpen(t, layouttest.WriteEmptyFiles(t, "val/cat/1.png", "val/dog/2.png"), "")
	layouttest.WantStrings(t, "validation-only dataset", layouttest.LabeledNames(t, valOnly, data.Val), "cat: val/cat/1.png", "dog: val/dog/2.png")
	if _, err := valOnly.Entries(data.Train); err == nil || !strings.Contains(err.Error(), "no train images") {
		t.Errorf("training split of a validation-only dataset: got %v, want no train images", err)
	}

	vehicles := layouttest.MustOpen(t, layouttest.WriteEmptyFiles(t, "train/1.jpg", "bus/2.jpg", "car/3.jpg"), "none")
	layouttest.WantStrings(t, "vehicles", vehicles.Classes(), "bus", "car", "train")
	places := layouttest.MustOpen(t, layouttest.WriteEmptyFiles(t, "train/a/abbey/1.jpg", "train/a/apartment_building/outdoor/2.jpg", "train/b/beach/3.jpg"), "none")
	layouttest.WantStrings(t, "Places", places.Classes(), "abbey", "apartment_building/outdoor", "beach")
}

func TestClassNamesOfAnyScript(t *testing.T) {
	composed, decomposed := "caf\u00e9", "cafe\u0301"
	dir := layouttest.WriteEmptyFiles(t, "train/猫/1.jpg", "train/كلب/1.jpg", "train/"+decomposed+"/1.jpg", "val/"+composed+"/2.jpg")
	r := layouttest.MustOpen(t, dir, "")
	layouttest.WantStrings(t, "classes", r.Classes(), composed, "كلب", "猫")
	layouttest.WantStrings(t, "validation images", layouttest.LabeledNames(t, r, data.Val), composed+": val/"+composed+"/2.jpg")
}

func TestSuggestedCommandsAreQuoted(t *testing.T) {
	t.Chdir(t.TempDir())
	for dir, want := range map[string]string{"my photos": "'my photos'", "it's": `'it'\''s'`, "-x": "./-x"} {
		_, err := layout.Open(t.Context(), dir, reading.Options{})
		datatest.WantError(t, err, "`mp data synth "+want+"`")
		datatest.WriteFile(t, dir, "a.doc", nil)
		_, err = layout.Open(t.Context(), dir, reading.Options{})
		datatest.WantError(t, err, "`mp data synth "+want+"`")
	}
}
