package pack

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/ops/pixel"
)

// encodeGradient returns an image file in the format of name's extension.
func encodeGradient(t *testing.T, name string, shape image.Point) []byte {
	t.Helper()
	m := pixel.Image{Pix: make([]byte, 3*shape.X*shape.Y), W: shape.X, H: shape.Y}
	for i := range m.Pix {
		m.Pix[i] = byte(i / 3 % m.W * 255 / m.W)
	}
	file, err := encodeJPEG(m)
	if strings.HasSuffix(name, ".png") {
		var b bytes.Buffer
		err = png.Encode(&b, m)
		file = b.Bytes()
	}
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// newWholePacks writes file into both classes of both splits, and returns their packs with a cap of 32 pixels.
func newWholePacks(t *testing.T, name string, file []byte) Packs {
	t.Helper()
	dir := t.TempDir()
	for i, folder := range []string{"train/cat", "train/dog", "val/cat", "val/dog"} {
		folder = filepath.Join(dir, folder)
		if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(filepath.Join(folder, fmt.Sprint(i, name)), file, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	root, err := layout.Open(t.Context(), dir, reading.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return Packs{Root: root, Folders: []string{dir}, Store: StoreWhole, ImageSize: 32}
}

func mustOpenSplit(t *testing.T, s Packs, split data.Split) *Pack {
	t.Helper()
	p, err := s.Open(t.Context(), split)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func TestWholePackKeepsFilesUpToTheCap(t *testing.T) {
	for name, c := range map[string]struct{ shape, want image.Point }{
		"fits.jpg":  {image.Pt(50, 32), image.Pt(50, 32)},
		"dot.png":   {image.Pt(1, 1), image.Pt(1, 1)},
		"tall.jpg":  {image.Pt(64, 100), image.Pt(32, 50)},
		"strip.png": {image.Pt(1000, 1), image.Pt(256, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			file := encodeGradient(t, name, c.shape)
			s := newWholePacks(t, name, file)
			record := mustOpenSplit(t, s, data.Train).ImageFile(1)
			source, err := record.Open()
			if got := source.Bounds().Size(); got != c.want {
				t.Errorf("got %v (error %v), want %v", got, err, c.want)
			}
			if got, want := bytes.Equal(record.Bytes, file), c.shape == c.want; got != want {
				t.Errorf("the file is kept: %t, want %t", got, want)
			}
			if !bytes.Equal(mustOpenSplit(t, s, data.Val).ImageFile(1).Bytes, file) {
				t.Error("the validation file has changed")
			}
		})
	}
}

func TestWholePackRejectsBadInput(t *testing.T) {
	file := encodeGradient(t, ".jpg", image.Pt(50, 32))
	for want, change := range map[string]func(*Packs){
		"files cannot be used": func(s *Packs) { *s = newWholePacks(t, ".jpg", file[:len(file)-20]) },
		"--fit pad":            func(s *Packs) { s.Conversion.Fit = input.Pad },
		"has squares": func(s *Packs) {
			mustOpenSplit(t, Packs{Root: s.Root, Folders: s.Folders}, data.Train)
			s.Root = nil
		},
	} {
		t.Run(want, func(t *testing.T) {
			s := newWholePacks(t, ".jpg", file)
			change(&s)
			if _, err := s.Open(t.Context(), data.Train); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestPacksOfBothKindsOpenWithoutSources(t *testing.T) {
	s := newWholePacks(t, ".jpg", encodeGradient(t, ".jpg", image.Pt(50, 32)))
	want := map[string]Encoding{StoreAuto: Pixels, StoreWhole: WholeFiles}
	for s.Store = range want {
		mustOpenSplit(t, s, data.Train)
	}
	for store, encoding := range want {
		t.Run(store, func(t *testing.T) {
			if got := mustOpenSplit(t, Packs{Folders: s.Folders, Store: store}, data.Train).Encoding(); got != encoding {
				t.Errorf("got %s, want %s", got, encoding)
			}
		})
	}
}

func TestOnlyPhotosNeedWholeImages(t *testing.T) {
	for shape, want := range map[image.Point]bool{{32, 32}: false, {160, 128}: false, {256, 256}: false, {200, 150}: true, {300, 300}: true} {
		t.Run(shape.String(), func(t *testing.T) {
			if got := newWholePacks(t, ".jpg", encodeGradient(t, ".jpg", shape)).HasPhotos(); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
		})
	}
}

func TestVersion3FormatIsUnchanged(t *testing.T) {
	built := mustOpenSplit(t, newWholePacks(t, ".png", encodeGradient(t, ".png", image.Pt(64, 100))), data.Train)
	released, err := Open("testdata/version3.bin")
	if err != nil {
		t.Fatal(err)
	}
	defer released.Close()
	if err := released.Verify(); err != nil {
		t.Error(err)
	}
	if !bytes.Equal(built.raw, released.raw) {
		t.Error("the new pack differs from the version 3 file")
	}
	for i := range released.Len() {
		if from, to := released.readRecordRange(uint64(i)); from != uint64(i)*(to-from) || int(to-from) != len(released.storedBytes(i)) {
			t.Errorf("bytes %d to %d are prefetched for record %d", from, to, i)
		}
	}
}
