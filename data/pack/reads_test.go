package pack

import (
	"bytes"
	"flag"
	"image"
	"image/color"
	"image/png"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/layout/reading"
)

var readImages = flag.Int("read-images", 3000, "the size of the datasets of TestPackingReadsOnce")

func newDefaultPacks(t *testing.T, dir string, o reading.Options) Packs {
	return Packs{
		Root:       must(layout.Open(t.Context(), dir, o)),
		Folders:    []string{t.TempDir()},
		Conversion: input.Conversion{Background: input.White, PixelRange: input.Auto},
	}
}

// The validation images are held out, so they are spread over all row groups and shards.
func TestPackingReadsOnce(t *testing.T) {
	files := datatest.PaddedJPEGs(t, *readImages, 5000)
	for _, extension := range []string{"parquet", "tar", "tar.gz"} {
		dir := t.TempDir()
		size := datatest.Containers{Split: "train", Extension: extension, Files: files, GroupSize: 10}.Write(t, dir)
		o := reading.Options{IndexFolders: []string{t.TempDir()}, SaveIndex: true, SpoolBytes: int64(size / 4)}
		findCopies := func() { must(layout.Open(t.Context(), dir, o)) } // the index keeps its result
		if extension == "tar.gz" {                                      // listing its labels takes a further pass
			findCopies()
		} else {
			datatest.WantOneRead(t, size, findCopies)
		}

		t.Run(extension+" for training", func(t *testing.T) {
			datatest.WantOneRead(t, size, func() { openForTraining(t, dir, o.IndexFolders[0], o) })
		})
		t.Run(extension+" as whole images", func(t *testing.T) {
			datatest.WantOneRead(t, size, func() {
				s := newDefaultPacks(t, dir, o)
				s.Store = StoreWhole
				must(Build(t.Context(), s, []data.Split{data.Train, data.Val}))
			})
		})
	}
}

func TestInspectingWhilePackingKeepsThePack(t *testing.T) {
	bounds := image.Rect(0, 0, 16, 16)
	encode := func(m image.Image) []byte {
		var b bytes.Buffer
		if err := png.Encode(&b, m); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	encodeDeep := func(high uint16) []byte {
		m := image.NewGray16(bounds)
		m.SetGray16(8, 8, color.Gray16{Y: high})
		return encode(m)
	}
	transparent := encode(image.NewNRGBA(bounds))

	for name, c := range map[string]struct {
		replaced map[int][]byte
		want     string
	}{
		"opaque":            {want: "train-16.pack"},
		"first transparent": {replaced: map[int][]byte{0: transparent}, want: "train-16.white.pack"},
		"last transparent":  {replaced: map[int][]byte{39: transparent}, want: "train-16.white.pack"},
		"widening range":    {replaced: map[int][]byte{5: transparent, 9: encodeDeep(99), 30: encodeDeep(4095)}, want: "train-16.white.0-4095.pack"},
		"full range":        {replaced: map[int][]byte{9: encodeDeep(99), 30: encodeDeep(65535)}, want: "train-16.pack"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			files := datatest.PaddedJPEGs(t, 40, 0)
			for i, file := range c.replaced {
				files[i] = file
			}
			datatest.Containers{Split: "train", Extension: "parquet", Files: files, GroupSize: 10}.Write(t, dir)

			s := newDefaultPacks(t, dir, reading.Options{ValSplit: "none"})
			got := must(Build(t.Context(), s, []data.Split{data.Train}))[0]
			if left := must(filepath.Glob(filepath.Join(s.Folders[0], "*.pa[cr][kt]"))); len(left) != 1 {
				t.Errorf("got %q, want one pack", left)
			}
			if filepath.Base(got.Pack) != c.want {
				t.Errorf("got %s, want %s", got.Pack, c.want)
			}

			s.Folders = []string{t.TempDir()}
			s.Recorded = []string{"00"} // so the inspection comes first
			want := must(Build(t.Context(), s, []data.Split{data.Train}))[0]
			if !bytes.Equal(datatest.ReadFile(t, got.Pack), datatest.ReadFile(t, want.Pack)) {
				t.Error("the packs differ")
			}
		})
	}
}
