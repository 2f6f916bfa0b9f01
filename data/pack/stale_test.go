package pack

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/internal/fraction"
)

func TestDeletedImageLeavesThePack(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	first := s.open(t, dir)
	file := s.Root.Path(first.Name(3))
	content := datatest.ReadFile(t, file)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}

	_, err := s.Open(t.Context(), data.Train)
	datatest.WantError(t, err, "no such file", "--skip-bad 1")

	s.SkipBad = must(fraction.ParseAllowance("1"))
	if got := s.open(t, dir, "1 image removed").Len(); got != 9 {
		t.Errorf("got %d images, want 9", got)
	}
	s.open(t, dir) // the pack is current

	datatest.WriteFile(t, filepath.Dir(file), filepath.Base(file), content)
	if s.open(t, dir, "Updating").Hash() != first.Hash() {
		t.Error("restoring the file gives another pack")
	}
}

func TestChangeIsFoundBeforeOrAfterTheTimeout(t *testing.T) {
	dir := datatest.MiniPlaces(t, 70, 0)
	s := newTestPacks(t, dir)
	first := s.open(t, dir)
	datatest.WriteFile(t, dir, "images/"+first.Name(69), datatest.JPEG(t, 500))

	s.StaleCheckTimeout = time.Nanosecond
	p := must(s.Open(t.Context(), data.Train))
	defer p.Close()
	want := map[bool]string{true: "1 image replaced"}[p.Hash() == first.Hash()]
	if got, _ := (Dataset{Train: p}).AwaitChanges(t.Context()); got != want {
		t.Errorf("got the changes %q, want %q", got, want)
	}
}

func TestPackDoesNotReplaceADeletedClass(t *testing.T) {
	dir := t.TempDir()
	for i, name := range []string{"cat/1.jpg", "cat/2.jpg", "dog/3.jpg", "dog/4.jpg"} {
		datatest.WriteFile(t, dir, name, datatest.JPEG(t, uint64(i)))
	}
	open := func(removed string) error {
		if err := os.RemoveAll(filepath.Join(dir, removed)); err != nil {
			t.Fatal(err)
		}
		s := Packs{Folders: []string{dir}}
		s.Root, s.RootErr = layout.Open(t.Context(), dir, reading.Options{})
		p, err := s.Open(t.Context(), data.Train)
		if err == nil {
			p.Close()
		}
		return err
	}

	if err := open("nothing"); err != nil {
		t.Fatal(err)
	}
	datatest.WantError(t, open("dog"), "only one class")
	if err := open("cat"); err != nil {
		t.Errorf("a pack without any source: %v", err)
	}
}

func removeImages(t *testing.T, root *layout.Root, p *Pack, records ...int) {
	t.Helper()
	for _, i := range records {
		if err := os.Remove(root.Path(p.Name(i))); err != nil {
			t.Fatal(err)
		}
	}
}

func dropFirstLine(t *testing.T, dir string) {
	t.Helper()
	_, rest, _ := strings.Cut(string(datatest.ReadFile(t, filepath.Join(dir, "train.txt"))), "\n")
	datatest.WriteFile(t, dir, "train.txt", []byte(rest))
}

func TestInaccessibleImageStaysInThePack(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	first := s.open(t, dir)
	file := s.Root.Path(first.Name(3))
	removeImages(t, s.Root, first, 3)
	if err := os.Symlink(file, file); err != nil { // ELOOP, because root gets no EACCES
		t.Fatal(err)
	}

	if s.open(t, dir).Hash() != first.Hash() {
		t.Error("the pack changed")
	}
	dropFirstLine(t, dir)
	if got := s.open(t, dir, ": 1 image removed.").Len(); got != 9 {
		t.Errorf("got %d images, want 9", got)
	}
}

func TestPackWithEmptyImageFoldersIsUsed(t *testing.T) {
	for _, inputSize := range []int{128, 224} {
		t.Run(fmt.Sprint(inputSize), func(t *testing.T) {
			dir := datatest.MiniPlaces(t, 4, 0)
			s := newTestPacks(t, dir)
			s.MaxInputSize = inputSize
			first := s.open(t, dir)
			removeImages(t, s.Root, first, 0, 1, 2, 3)

			if s.open(t, dir, "all of its image files are missing").Hash() != first.Hash() {
				t.Error("the pack changed")
			}
			if f := must(VerifyFile(t.Context(), first.path, s.Root, nil)); f.Problems != 0 {
				t.Errorf("got the problems %q", f.Listed)
			}

			s.MaxInputSize = first.ImageSize()
			dropFirstLine(t, dir)
			if got := s.open(t, dir, ": 1 image removed.").Len(); got != 3 {
				t.Errorf("got %d images, want 3", got)
			}
		})
	}
}

func TestDeletedImagesAreCounted(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	s.SkipBad = must(fraction.ParseAllowance("2"))
	first := s.open(t, dir)
	removeImages(t, s.Root, first, 3, 8)

	if got := must(VerifyFile(t.Context(), first.path, s.Root, nil)).Listed; !strings.Contains(fmt.Sprint(got), "2 images removed") {
		t.Errorf("got the problems %q, want 2 removed images", got)
	}
	dropFirstLine(t, dir)
	s.open(t, dir, ": 3 images removed.")
}

func TestDeletedImageOfATableIsNotAdded(t *testing.T) {
	dir := t.TempDir()
	table := "image,label,split\n"
	for i := range 12 {
		datatest.WriteFile(t, dir, fmt.Sprintf("photos/p%d.jpg", i), datatest.JPEG(t, uint64(i)))
		table += fmt.Sprintf("p%d,%s,%s\n", i, []string{"cat", "dog"}[i%2], []string{"train", "val"}[i/10])
	}
	datatest.WriteFile(t, dir, "labels.csv", []byte(table))
	s := Packs{Root: must(layout.Open(t.Context(), dir, reading.Options{})), Folders: []string{dir}}
	p := must(s.Open(t.Context(), data.Train))
	defer p.Close()
	removeImages(t, s.Root, p, 3, 8)

	s.Root = must(layout.Open(t.Context(), dir, reading.Options{Choices: reading.Choices{ImageColumn: "image"}}))
	if got := must(s.DescribeChanges(t.Context(), p)); got != "2 images removed" {
		t.Errorf("got the changes %q, want 2 images removed", got)
	}
}

func TestUnfinishedComparisonIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b := &backgroundComparison{files: &fileComparison{}}
	d := Dataset{Train: &Pack{background: b}}

	if _, isCurrent := d.AwaitChanges(ctx); isCurrent {
		t.Error("the pack is current before its comparison has finished")
	}
	b.isComplete.Store(true)
	if _, isCurrent := d.AwaitChanges(ctx); !isCurrent {
		t.Error("cancellation hides a finished comparison")
	}
	b.files.removed.Add(1)
	if got, _ := d.AwaitChanges(ctx); got != "1 image removed" {
		t.Errorf("got the changes %q, want 1 image removed", got)
	}
}

func TestTableThatIsNewerThanAPackWithoutImagesIsReported(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	s.open(t, dir)
	s.Root = nil
	s.RootErr = data.Errorf("no images found")
	s.open(t, dir)

	later := time.Now().Add(time.Hour)
	if err := os.Chtimes(filepath.Join(dir, "train.txt"), later, later); err != nil {
		t.Fatal(err)
	}
	s.open(t, dir, "train.txt is newer than")
}

// writeAtOnce writes files so that they have the same modification and change times.
func writeAtOnce(t *testing.T, dir string, files map[string][]byte) {
	t.Helper()
	for range 1000 { // the clock may tick in between
		for name := range files {
			_ = os.Remove(filepath.Join(dir, name)) // it is absent at first
		}
		for name, content := range files {
			datatest.WriteFile(t, dir, name, content)
		}
		stamps := map[fileStamp]bool{}
		for name := range files {
			stamps[statFile(filepath.Join(dir, name)).stamp(0)] = true
		}
		if len(stamps) == 1 {
			return
		}
	}
	t.Skip("the file system gives each file its own times")
}

func TestSwappedClassFoldersArePackedAgain(t *testing.T) {
	dir := t.TempDir()
	files := map[string][]byte{}
	for class, gray := range map[string]byte{"cat": 10, "dog": 10, "ox": 200} {
		files["train/"+class+"/1.pgm"] = append([]byte("P5 4 4 255\n"), bytes.Repeat([]byte{gray}, 16)...)
		datatest.WriteFile(t, dir, "val/"+class+"/2.jpg", datatest.JPEG(t, 1))
	}
	writeAtOnce(t, dir, files)
	open := func() *Pack {
		s := Packs{Root: must(layout.Open(t.Context(), dir, reading.Options{})), Folders: []string{dir}, ImageSize: 16, Store: StoreRaw}
		p := must(s.Open(t.Context(), data.Train))
		t.Cleanup(func() { p.Close() })
		return p
	}
	first := open()
	wasDog := slices.Clone(first.Record(1))
	wasOx := slices.Clone(first.Record(2))

	for _, names := range [][2]string{{"dog", "other"}, {"ox", "dog"}, {"other", "ox"}} {
		if err := os.Rename(filepath.Join(dir, "train", names[0]), filepath.Join(dir, "train", names[1])); err != nil {
			t.Fatal(err)
		}
	}
	second := open()
	if !bytes.Equal(second.Record(1), wasOx) {
		t.Error("dog has its old image")
	}
	if !bytes.Equal(second.Record(2), wasDog) {
		t.Error("ox has its old image")
	}
}
