package pack

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/internal/fraction"
)

// A resumed pack has the bytes of an uninterrupted one, and only its invalid or missing segments are written again.
func TestPackingResumes(t *testing.T) {
	const images, perSegment = 12, 3 // records of 3 MiB; the first segment also has a bad file
	overwrite := func(path string, offset int64) {
		f := must(os.OpenFile(path, os.O_WRONLY, 0))
		defer f.Close()
		must(f.WriteAt([]byte("damage"), offset))
	}
	source := func(c Config, i int) string { return c.Root.Path(must(c.Root.Entries(data.Train))[i].Name) }
	for name, test := range map[string]struct {
		change func(c Config)
		kept   int
	}{
		"unchanged":       {func(Config) {}, 1 + 2*perSegment},
		"dirty padding":   {func(c Config) { overwrite(c.Path+".part", 2*packPage-8) }, 1 + 2*perSegment},
		"damaged record":  {func(c Config) { overwrite(c.Path+".part", 10<<20) }, 1 + perSegment},
		"lost records":    {func(c Config) { os.Truncate(c.Path+".part", 10<<20) }, 1 + perSegment},
		"torn journal":    {func(c Config) { os.Truncate(c.Path+journalSuffix, statFile(c.Path+journalSuffix).size-1) }, 1 + perSegment},
		"damaged journal": {func(c Config) { overwrite(c.Path+journalSuffix, 68) }, 0},
		"replaced image":  {func(c Config) { os.WriteFile(source(c, 5), datatest.JPEG(t, 99), 0o644) }, 1 + perSegment},
	} {
		t.Run(name, func(t *testing.T) {
			out := t.TempDir()
			c := Config{
				Root: openTestRoot(t, datatest.MiniPlaces(t, images, 2)), Split: data.Train, Path: filepath.Join(out, "train.pack"),
				ImageSize: data.MaxImageSize, Workers: 1, SkipBad: fraction.Allowance{Count: 1},
			}
			overwrite(source(c, 1), 0)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			c.Progress = func(done, _ int) {
				if done == 2+2*perSegment {
					cancel()
				}
			}
			if err := Write(ctx, c); !errors.Is(err, context.Canceled) {
				t.Fatalf("got %v, want context.Canceled", err)
			}
			test.change(c)
			kept := images
			c.Workers, c.Progress = 3, func(int, int) { kept-- }
			if err := Write(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			if kept != test.kept {
				t.Errorf("%d images were kept, want %d", kept, test.kept)
			}
			datatest.WantDirEntries(t, out, "train.pack", "train.pack.made")
			resumed := openTestPack(t, c.Path)
			if err := Write(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			want := openTestPack(t, c.Path)
			if !bytes.Equal(resumed.raw, want.raw) {
				t.Error("the resumed pack differs from an uninterrupted one")
			}
			if resumed.Skipped()[0] != want.Skipped()[0] {
				t.Errorf("skipped %v, want %v", resumed.Skipped(), want.Skipped())
			}
		})
	}
}

func TestInterruptedBuildKeepsFinishedSplits(t *testing.T) {
	dir := datatest.MiniPlaces(t, 3, 2)
	s := Packs{Root: openTestRoot(t, dir), Folders: []string{dir}, Rebuild: true}
	build := func() int64 {
		must(Build(t.Context(), s, []data.Split{data.Train, data.Val}))
		return openTestPack(t, Path(dir, data.Train)).manifest.createdAt
	}
	first := build()
	datatest.WriteFile(t, dir, "val.pack.part", nil)
	if build() != first {
		t.Error("the finished split was packed again")
	}
	if build() == first {
		t.Error("Rebuild has no effect after a complete build")
	}
}

// Whatever a journal contains, the pack is the same.
func FuzzJournal(f *testing.F) {
	c := Config{Root: openTestRoot(f, datatest.MiniPlaces(f, 3, 2)), Split: data.Train, Path: filepath.Join(f.TempDir(), "train.pack"), ImageSize: 16}
	w := packWriter{c: c, classes: c.Root.Classes(), images: must(c.Root.List(data.Train))}
	if err := errors.Join(w.start(), Write(f.Context(), c)); err != nil {
		f.Fatal(err)
	}
	want := datatest.ReadFile(f, c.Path)
	f.Add(append([]byte{1}, make([]byte, segmentHeadSize+segmentEntrySize)...))
	f.Fuzz(func(t *testing.T, segments []byte) {
		journal := append(w.journalHeader(), segments...)
		if err := errors.Join(os.Rename(c.Path, c.Path+".part"), os.WriteFile(c.Path+journalSuffix, journal, 0o644), Write(t.Context(), c)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(datatest.ReadFile(t, c.Path), want) {
			t.Error("the pack differs")
		}
	})
}
