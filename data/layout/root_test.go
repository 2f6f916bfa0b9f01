package layout_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/filetree"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
	"mp/test/shared"
)

func TestOpenRoot(t *testing.T) {
	dir := datatest.MiniPlaces(t, 4, 3)
	r := openTestRoot(t, dir)
	if want := []string{"abbey", "apartment/outdoor", "beach"}; !reflect.DeepEqual(r.Classes(), want) {
		t.Errorf("classes: got %v, want %v", r.Classes(), want)
	}
	if want := []data.Split{data.Train, data.Val}; !reflect.DeepEqual(r.Splits(), want) {
		t.Errorf("splits: got %v, want %v", r.Splits(), want)
	}
	entries, err := r.Entries(data.Val)
	want := []data.Entry{{Name: "val/00000001.jpg", Label: 0}, {Name: "val/00000002.jpg", Label: 2}, {Name: "val/00000003.jpg", Label: 1}}
	if err != nil || !reflect.DeepEqual(entries, want) {
		t.Errorf("val: got %v, %v, want %v", entries, err, want)
	}
	if got, want := r.Path("val/00000001.jpg"), filepath.Join(dir, "images", "val", "00000001.jpg"); got != want {
		t.Errorf("path: got %s, want %s", got, want)
	}
}

func TestOpenRootFindsOtherLayouts(t *testing.T) {
	dir := datatest.MiniPlaces(t, 3, 2)
	for _, split := range []string{"train", "val"} {
		if err := os.Rename(filepath.Join(dir, "images", split), filepath.Join(dir, split)); err != nil {
			t.Fatal(err)
		}
		// After the first iteration, train is next to the lists and val is in images. Both must be
		// found.
		r := openTestRoot(t, dir)
		for _, s := range []data.Split{data.Train, data.Val} {
			entries, err := r.Entries(s)
			if err != nil {
				t.Fatal(err)
			}
			if p := r.Path(entries[1].Name); !filetree.IsFile(p) {
				t.Errorf("%s moved: no file %s", split, p)
			}
		}
	}
	parent := t.TempDir()
	if err := os.Rename(dir, filepath.Join(parent, "data")); err != nil {
		t.Fatal(err)
	}
	if got, want := openTestRoot(t, parent).Dir(), filepath.Join(parent, "data"); got != want {
		t.Errorf("root in a folder: got %s, want %s", got, want)
	}
}

func TestTestImagesNeedNoList(t *testing.T) {
	dir := datatest.MiniPlaces(t, 1, 1)
	for _, name := range []string{"00000002.jpg", "00000001.jpg", "readme.txt"} {
		datatest.WriteFile(t, dir, "images/test/"+name, []byte("x"))
	}
	r := openTestRoot(t, dir)
	got, err := r.Entries(data.Test)
	want := []data.Entry{{Name: "test/00000001.jpg", Label: -1}, {Name: "test/00000002.jpg", Label: -1}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	datatest.WriteFile(t, dir, "test.txt", []byte("test/00000002.jpg\n"))
	got, err = r.Entries(data.Test)
	if want := []data.Entry{{Name: "test/00000002.jpg", Label: -1}}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestOpenMiniPlacesRejectsInvalidFolders(t *testing.T) {
	wantRejected := func(dir string, parts ...string) {
		t.Helper()
		_, err := layout.OpenMiniPlaces(dir)
		datatest.WantError(t, err, parts...)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
	}
	dir := t.TempDir()
	wantRejected(filepath.Join(dir, "miniplaces"), "no folder", "mp data fetch", "mp data synth")
	wantRejected("s3://bucket/photos", "is a URL", "mp data push")
	wantRejected(dir, "no categories.txt", "mp data fetch")
	datatest.WriteFile(t, dir, "data.tar.gz", nil)
	wantRejected(dir, "mp data unpack "+dir)
	wantRejected(filepath.Join(dir, "data.tar.gz"), "is a file")
	datatest.WriteFile(t, dir, "job.yaml", nil)
	wantRejected(filepath.Join(dir, "job.yaml"), "must match only one run")
	datatest.WriteFile(t, dir, "categories.txt", []byte("/a/abbey 0\n"))
	wantRejected(dir, "neither train.txt nor val.txt")
	datatest.WriteFile(t, dir, "categories.txt", []byte("/a/abbey zero\n"))
	wantRejected(dir, "categories.txt", "line 1")

	two := t.TempDir()
	datatest.WriteFile(t, two, "a/categories.txt", nil)
	datatest.WriteFile(t, two, "b/categories.txt", nil)
	wantRejected(two, "2 folders", "specify one of them")
}

// MiniPlaces lists give the same entries for any delimiter, encoding and line ending.
func TestListsFromSpreadsheets(t *testing.T) {
	dir := datatest.MiniPlaces(t, 4, 1)
	want, err := openTestRoot(t, dir).Entries(data.Train)
	if err != nil {
		t.Fatal(err)
	}
	clean := "train/a/abbey/00000001.jpg 0\ntrain/a/apartment/outdoor/00000001.jpg 1\n" +
		"train/b/beach/00000001.jpg 2\ntrain/a/abbey/00000002.jpg 0\n"
	for name, text := range map[string]string{
		"clean":       clean,
		"comma":       strings.ReplaceAll(clean, " ", ","),
		"semicolon":   strings.ReplaceAll(clean, " ", "; "),
		"UTF-16":      layouttest.UTF16LE(clean),
		"CRLF":        strings.ReplaceAll(clean, "\n", "\r\n"),
		"quotes":      strings.ReplaceAll(strings.ReplaceAll(clean, " ", "\","), "train/", "\"train/"),
		"backslashes": strings.ReplaceAll(clean, "/", `\`),
		"twice":       clean + clean,
	} {
		datatest.WriteFile(t, dir, "train.txt", []byte(text))
		if got, err := openTestRoot(t, dir).Entries(data.Train); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
	}
	datatest.WriteFile(t, dir, "train.txt", []byte(clean+"train/b/beach/00000001.jpg 1\n"))
	_, err = openTestRoot(t, dir).Entries(data.Train)
	datatest.WantError(t, err, "train/b/beach/00000001.jpg is listed twice, with labels 2 and 1")
}

func TestEntriesRejectsInvalidLists(t *testing.T) {
	dir := datatest.MiniPlaces(t, 2, 2)
	r := openTestRoot(t, dir)
	wantRejected := func(split data.Split, parts ...string) {
		t.Helper()
		_, err := r.Entries(split)
		datatest.WantError(t, err, parts...)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
	}
	datatest.WriteFile(t, dir, "train.txt", []byte("train/a/abbey/00000001.jpg 0\ntrain/a/abbey/00000002.jpg 7\n"))
	wantRejected(data.Train, filepath.Join(dir, "train.txt"), "line 2", "label 7")
	datatest.WriteFile(t, dir, "train.txt", []byte("\n"))
	wantRejected(data.Train, "train.txt", "empty")
	wantRejected(data.Test, "test")
	if err := os.RemoveAll(filepath.Join(dir, "images", "val")); err != nil {
		t.Fatal(err)
	}
	wantRejected(data.Val, "no folder", "mp data unpack")
	os.Remove(filepath.Join(dir, "val.txt"))
	wantRejected(data.Val, "val.txt", "mp data fetch")
}

func TestRealLists(t *testing.T) {
	dir := filepath.Join(shared.Dir(t), "data", "miniplaces-mini")
	r := openTestRoot(t, dir)
	if got := len(r.Classes()); got != 100 || r.Classes()[0] != "abbey" {
		t.Errorf("got %d classes, the first %s, want 100 and abbey", got, r.Classes()[0])
	}
	_, err := r.Entries(data.Train) // its images are still in archives
	datatest.WantError(t, err, "mp data unpack "+dir)
}

func openTestRoot(t testing.TB, dir string) *layout.Root {
	t.Helper()
	r, err := layout.OpenMiniPlaces(dir)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestValidationSplitIsStableWhenImagesAreAdded(t *testing.T) {
	names := append(layouttest.ImageNames("cat", 200), layouttest.ImageNames("dog", 300)...)
	names = append(names, "ant/1.jpg", "bee/1.jpg", "bee/2.jpg")
	dir := layouttest.WriteEmptyFiles(t, names...)
	r := layouttest.MustOpen(t, dir, "")
	before := layouttest.LabeledNames(t, r, data.Val)
	if n := len(before); n < 30 || n > 75 {
		t.Errorf("%d of 503 images are held out, want about a tenth", n)
	}
	perClass := map[string]int{}
	for _, name := range before {
		class, _, _ := strings.Cut(name, ":")
		perClass[class]++
	}
	smallClassesOK := perClass["ant"] == 0 && perClass["bee"] == 1
	if !smallClassesOK || perClass["cat"] == 0 || perClass["dog"] == 0 {
		t.Errorf("held out: %v; want one of two images, and none of one", perClass)
	}
	if got := len(layouttest.LabeledNames(t, r, data.Train)) + len(before); got != len(names) {
		t.Errorf("training and validation have %d images together, want %d", got, len(names))
	}
	for _, name := range layouttest.ImageNames("cat/more", 100) {
		datatest.WriteFile(t, dir, strings.Replace(name, "more/", "more", 1), nil)
	}
	after := layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, ""), data.Val)
	for _, name := range before {
		if !slices.Contains(after, name) {
			t.Errorf("%s moved from validation to training after images were added", name)
		}
	}
	if got, want := len(layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, "50%"), data.Val)), 301; got < want-60 || got > want+60 {
		t.Errorf("--val-split 50%%: %d of 603 images are held out", got)
	}
	all := layouttest.MustOpen(t, dir, "none")
	if got := len(layouttest.LabeledNames(t, all, data.Train)); got != 603 {
		t.Errorf("--val-split none: %d of 603 images are trained on", got)
	}
	if !slices.Equal(layouttest.LabeledNames(t, all, data.Val), after) {
		t.Error("--val-split none: validation uses other images than without it")
	}
}

func TestOpenRejectsUnusableFolders(t *testing.T) {
	for name, c := range map[string]struct {
		files []string
		want  []string
	}{
		"images without classes": {
			layouttest.ImageNames(".", 3), []string{"found 3 images, but neither class folders nor a label file", "cat/1.jpg", "labels.csv"},
		},
		"one class":      {layouttest.ImageNames("cat", 3), []string{"only one class, cat (3)"}},
		"nothing":        {nil, []string{"no images found", "mp data synth"}},
		"only documents": {[]string{"a.doc"}, []string{"1 other file, such as a.doc"}},
		"only HEIC":      {[]string{"cat/a.heic", "dog/b.HEIC"}, []string{"only 2 HEIC or AVIF photographs", "heif-convert"}},
		"another class in val": {
			[]string{"train/cat/1.jpg", "train/dog/1.jpg", "val/Cat/1.jpg"}, []string{"val has 1 class missing from train: Cat"},
		},
		"two folders of val": {
			[]string{"train/cat/1.jpg", "train/dog/1.jpg", "val/cat/1.jpg", "valid/cat/1.jpg"}, []string{"val and valid both contain val images"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := layout.Open(t.Context(), layouttest.WriteEmptyFiles(t, c.files...), reading.Options{})
			datatest.WantError(t, err, c.want...)
			if !errors.Is(err, data.ErrData) {
				t.Errorf("error %v is not ErrData", err)
			}
		})
	}
}
