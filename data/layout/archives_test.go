package layout_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"mp/data"
	"mp/data/archive"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/layouttest"
	"mp/data/layout/reading"
)

func xzBytes(t testing.TB, b []byte) []byte {
	t.Helper()
	var z bytes.Buffer
	w, err := xz.NewWriter(&z)
	if err == nil {
		_, err = w.Write(b)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return z.Bytes()
}

func zstdBytes(t testing.TB, b []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	return w.EncodeAll(b, nil)
}

func TestArchivesOfImages(t *testing.T) {
	members := []datatest.Member{
		{Name: "pets/dog/1.jpg", Content: "d"}, {Name: "pets/cat/1.jpg", Content: "c"},
		{Name: "__MACOSX/pets/cat/._1.jpg", Content: "x"}, {Name: "pets/cat/.DS_Store", Content: "x"},
	}
	tarred := datatest.Tar(t, append(members,
		datatest.Member{Name: "pets/cat/2.jpg", Kind: tar.TypeLink, Link: "pets/cat/1.jpg"},
		datatest.Member{Name: "pets/cat/3.jpg", Kind: tar.TypeSymlink, Link: "/etc/passwd"})...)
	zipped := layouttest.ZipBytes(t, append(members,
		datatest.Member{Name: `pets\cat\2.jpg`, Content: "c"},
		datatest.Member{Name: "pets/cat/3.jpg", Kind: tar.TypeSymlink, Content: "/etc/passwd"})...)
	for name, content := range map[string][]byte{
		"pets.tar": tarred, "pets.tar.gz": datatest.Gzip(t, tarred), "pets.TGZ": datatest.Gzip(t, tarred),
		"pets.tar.xz": xzBytes(t, tarred), "pets.tar.zst": zstdBytes(t, tarred), "pets.zip": zipped,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			datatest.WriteFile(t, dir, name, content)
			for _, path := range []string{filepath.Join(dir, name), dir, dir} { // Open the file, then its folder twice.
				r := layouttest.MustOpen(t, path, "none")
				layouttest.WantStrings(t, path, layouttest.LabeledNames(t, r, data.Train), "cat: pets/cat/1.jpg", "cat: pets/cat/2.jpg", "dog: pets/dog/1.jpg")
				summary := strings.Join(r.Summary(), "\n")
				namesFolder := strings.Contains(summary, "is unpacked in "+filepath.Join(dir, name+".unpacked"))
				if !namesFolder || !strings.Contains(summary, "pets/cat/.DS_Store, pets/cat/3.jpg") {
					t.Errorf("summary lacks the unpacked folder or the skipped members:\n%s", summary)
				}
			}
			datatest.WantDirEntries(t, dir, slices.Sorted(slices.Values([]string{name, name + ".unpacked"}))...)
		})
	}
}

func TestArchiveIsUnpackedOnce(t *testing.T) {
	dir := t.TempDir()
	archive := filepath.Join(dir, "pets.zip")
	pets := func(dogs string) []byte {
		return layouttest.ZipBytes(t, datatest.Member{Name: "cat/1.jpg", Content: "c"}, datatest.Member{Name: "dog/" + dogs, Content: "d"})
	}
	datatest.WriteFile(t, dir, "pets.zip", pets("1.jpg"))
	layouttest.MustOpen(t, archive, "")
	datatest.WriteFile(t, dir, "pets.zip.unpacked/dog/mine.jpg", []byte("x"))
	layouttest.WantStrings(t, "unpacked once", layouttest.LabeledNames(t, layouttest.MustOpen(t, archive, "none"), data.Train),
		"cat: cat/1.jpg", "dog: dog/1.jpg", "dog: dog/mine.jpg")

	datatest.WriteFile(t, dir, "pets.zip", pets("2.jpg")) // Replace the archive, and leave a partial folder as a killed process would.
	if err := os.Chtimes(archive, time.Time{}, time.Unix(1e9, 0)); err != nil {
		t.Fatal(err)
	}
	datatest.WriteFile(t, dir, "pets.zip.unpacked.part/dog/old.jpg", []byte("x"))
	layouttest.WantStrings(t, "another archive", layouttest.LabeledNames(t, layouttest.MustOpen(t, archive, "none"), data.Train),
		"cat: cat/1.jpg", "dog: dog/2.jpg")
	kept, globErr := fs.Glob(os.DirFS(dir), ".mp-kept-*/pets.zip.unpacked/dog/mine.jpg")
	if len(kept) != 1 {
		t.Fatalf("got the copies %q of the user's file, want one (%v)", kept, globErr)
	}
	keptDir, _, _ := strings.Cut(kept[0], "/")
	datatest.WantDirEntries(t, dir, keptDir, "pets.zip", "pets.zip.unpacked")

	datatest.WriteFile(t, dir, "own.zip", pets("1.jpg"))
	datatest.WriteFile(t, dir, "own.zip.unpacked/thesis.doc", []byte("x"))
	_, err := layout.Open(t.Context(), filepath.Join(dir, "own.zip"), reading.Options{})
	datatest.WantError(t, err, "own.zip.unpacked already exists")
}

func TestSeveralArchives(t *testing.T) {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "train.zip", layouttest.ZipBytes(t,
		datatest.Member{Name: "cat/1.jpg", Content: "c"}, datatest.Member{Name: "dog/1.jpg", Content: "d"}))
	datatest.WriteFile(t, dir, "val.zip", layouttest.ZipBytes(t, datatest.Member{Name: "cat/2.jpg", Content: "c"}))
	r := layouttest.MustOpen(t, dir, "")
	layouttest.WantStrings(t, "training images", layouttest.LabeledNames(t, r, data.Train),
		"cat: train.zip.unpacked/cat/1.jpg", "dog: train.zip.unpacked/dog/1.jpg")
	layouttest.WantStrings(t, "validation images", layouttest.LabeledNames(t, r, data.Val), "cat: val.zip.unpacked/cat/2.jpg")
	datatest.WantDirEntries(t, dir, "train.zip", "val.zip") // other loaders would take a folder for a split
	dir = t.TempDir()
	for _, pet := range []string{"cat", "dog"} {
		datatest.WriteFile(t, dir, pet+".zip", layouttest.ZipBytes(t, datatest.Member{Name: pet + "/1.jpg", Content: pet}))
	}
	layouttest.WantStrings(t, "an archive for each class", layouttest.MustOpen(t, dir, "").Classes(), "cat", "dog")
}

func TestListsInArchivesCannotReferOutside(t *testing.T) {
	outside := filepath.Join(layouttest.WriteEmptyFiles(t, "private.jpg"), "private.jpg")
	list := "1.jpg,cat\n2.jpg,dog\n" + outside + ",dog\n"
	dir := layouttest.WriteEmptyFiles(t, "1.jpg", "2.jpg")
	datatest.WriteFile(t, dir, "labels.csv", []byte(list))
	layouttest.WantStrings(t, "a list outside an archive", layouttest.LabeledNames(t, layouttest.MustOpen(t, dir, "none"), data.Train),
		"cat: 1.jpg", "dog: 2.jpg", "dog: "+outside)

	dir = t.TempDir()
	datatest.WriteFile(t, dir, "a.zip", layouttest.ZipBytes(t, datatest.Member{Name: "labels.csv", Content: list},
		datatest.Member{Name: "1.jpg", Content: "1"}, datatest.Member{Name: "2.jpg", Content: "2"}))
	r := layouttest.MustOpen(t, dir, "none")
	entries, err := r.Entries(data.Train)
	if err != nil || len(entries) != 3 || r.Path(entries[2].Name) == outside {
		t.Errorf("got %v, %v; want nothing from outside the archive", entries, err)
	}
}

func TestBadArchivesOfImages(t *testing.T) {
	good := layouttest.ZipBytes(t, datatest.Member{Name: "cat/1.jpg", Content: strings.Repeat("c", 100)})
	locked := bytes.Clone(good)
	locked[bytes.LastIndex(good, []byte("PK\x01\x02"))+8] |= 1
	wrong := bytes.Clone(good)
	wrong[bytes.LastIndex(good, []byte("PK\x01\x02"))+16] ^= 1 // its checksum
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"cut":       {good[:len(good)-30], "corrupt or truncated"},
		"checksum":  {wrong, "corrupt"},
		"password":  {locked, "password"},
		"traversal": {layouttest.ZipBytes(t, datatest.Member{Name: "../out.jpg", Content: "x"}), "is outside the"},
		"Windows":   {layouttest.ZipBytes(t, datatest.Member{Name: `..\out.jpg`, Content: "x"}), "is outside the"},
		"absolute":  {layouttest.ZipBytes(t, datatest.Member{Name: "/tmp/out.jpg", Content: "x"}), "is outside the"},
		"no images": {layouttest.ZipBytes(t, datatest.Member{Name: "a.doc", Content: "x"}), "no image"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			datatest.WriteFile(t, dir, "pets.zip", c.content)
			_, err := layout.Open(t.Context(), dir, reading.Options{})
			datatest.WantError(t, err, c.want)
			if !errors.Is(err, data.ErrData) {
				t.Errorf("error %v is not ErrData", err)
			}
		})
	}
}

func TestArchiveInReadOnlyFolderUsesCache(t *testing.T) {
	if os.Getuid() == 0 {
		t.Skip("root may write anywhere")
	}
	dir, cache := t.TempDir(), t.TempDir()
	t.Setenv("XDG_CACHE_HOME", cache)
	datatest.WriteFile(t, dir, "pets.zip", layouttest.ZipBytes(t,
		datatest.Member{Name: "cat/1.jpg", Content: "c"}, datatest.Member{Name: "dog/1.jpg", Content: "d"}))
	if err := os.Chmod(dir, 0o555); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(dir, 0o755) // so that it can be removed
	if r := layouttest.MustOpen(t, dir, ""); !strings.HasPrefix(r.Dir(), cache) {
		t.Errorf("unpacked in %s, want it in %s", r.Dir(), cache)
	}
}

// An archive is not unpacked in read-only mode, or if the options are invalid.
func TestArchiveIsNotUnpackedIfReadOnlyOrInvalidOptions(t *testing.T) {
	dir := layouttest.WriteEmptyFiles(t, "photos.zip")
	for _, path := range []string{dir, filepath.Join(dir, "photos.zip")} {
		if _, err := layout.Open(t.Context(), path, reading.Options{ReadOnly: true}); !errors.Is(err, archive.ErrNotUnpacked) {
			t.Errorf("%s: %v", path, err)
		}
	}
	_, err := layout.Open(t.Context(), filepath.Join(dir, "photos.zip"), reading.Options{ValSplit: "half"})
	if err == nil || !strings.Contains(err.Error(), `invalid validation fraction "half"`) {
		t.Errorf("invalid fraction: got %v", err)
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 1 {
		t.Errorf("left %v, %v", names, err)
	}
}
