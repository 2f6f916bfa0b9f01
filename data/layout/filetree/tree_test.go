package filetree_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/layouttest"
	"mp/data/layout/naming"
)

func TestLinksAreFollowedOnce(t *testing.T) {
	elsewhere := layouttest.WriteEmptyFiles(t, "dogs/1.jpg", "one.jpg")
	dir := layouttest.WriteEmptyFiles(t, "cat/1.jpg")
	for name, target := range map[string]string{
		"dog": filepath.Join(elsewhere, "dogs"), "cat/2.jpg": filepath.Join(elsewhere, "one.jpg"),
		"cat/round": dir, "cat/again": ".", "cat/3.jpg": "gone.jpg",
	} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	layouttest.WantStrings(t, "images", layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, "none"), data.Train), "cat: cat/1.jpg", "cat: cat/2.jpg", "dog: dog/1.jpg")
}

// The listing includes unsupported HEIC files, but not hidden or system files.
func TestListImages(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "b.jpg", "a/1.HEIC", "a/2.png", "a/._2.png", "__MACOSX/a/2.png",
		"@eaDir/b.jpg/thumb.jpg", "notes.txt", ".hidden/3.jpg")
	if err := os.Symlink(filepath.Join(dir, "a"), filepath.Join(dir, "c")); err != nil {
		t.Fatal(err)
	}
	got, err := filetree.ListImages(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	layouttest.WantStrings(t, "images", got, "a/1.HEIC", "a/2.png", "b.jpg", "c/1.HEIC", "c/2.png")
	for name, want := range map[string]bool{
		"a.jpg": true, "x/A.JFIF": true, "b.hif": true, "c.pack": false, "jpg": false, "": false, ".photo.png": true,
	} {
		if naming.HasImageExtension(name) != want {
			t.Errorf("%q: got %t, want %t", name, !want, want)
		}
	}
}

func TestEverySkippedFileIsReported(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "train/cat/1.jpg", "train/cat/.2.jpg", "train/cat/notes.txt", "train/cat/more.zip",
		"train/dog/1.jpg", "train/dog/\x1b[2J.jpg", ".old/1.jpg", "val/cat/1.jpg", "test/cat/1.jpg", "train.pack")
	if err := os.Symlink("gone.jpg", filepath.Join(dir, "train/dog/2.jpg")); err != nil {
		t.Fatal(err)
	}
	summary := strings.Join(layouttest.MustOpen(t, dir, "").Summary(), "\n")
	for _, want := range []string{
		"2 hidden or system items, such as .old", "1 unused text file, such as train/cat/notes.txt",
		"1 unopened archive, such as train/cat/more.zip", "1 broken or circular link, such as train/dog/2.jpg",
		`1 image with a control character in the name, such as train/dog/\x1b[2J.jpg`,
	} {
		if !strings.Contains(summary, want) {
			t.Errorf("summary:\n%s\nwant %q in it", summary, want)
		}
	}
}
