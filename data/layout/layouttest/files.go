package layouttest

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"image"
	"image/png"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"

	"mp/data/datatest"
)

// WriteLayout writes 24 images for each line of a layout. A line is a path, or FILE:HEADER:ROW for
// a table. Words in braces stand for properties of an image. A path that ends in =mask is a mask,
// and one that ends in =other a different picture than the other paths of the image.
func WriteLayout(t *testing.T, layout string) string {
	var pool onePool
	dir := t.TempDir()
	tables := map[string]string{}

	for i := range 24 {
		pick := func(n int, values ...string) string { return values[n%len(values)] }
		fill := strings.NewReplacer("{i}", strconv.Itoa(i), "{class}", pick(i, "cat", "dog", "ox"), "{wrong}", pick(i/2, "cat", "dog", "ox"),
			"{split}", pick(i/3, "train", "train", "train", "val"), "{bit}", pick(i/3, "0", "1"), "{style}", pick(i/3, "sketch", "painting"),
			"{hot}", pick(i, "1,0,0", "0,1,0", "0,0,1"), "{tags}", pick(i, "cat", "dog", "cat dog"),
			"{number}", pick(i, "0", "1", "2"), "{fold}", pick(i/3, "0", "0", "1", "2"), "{letter}", pick(i, "A", "B", "C"), "{group}", strconv.Itoa(i/2)).Replace

		for line := range strings.SplitSeq(layout, "\n") {
			if parts := strings.Split(fill(line), ":"); len(parts) == 3 {
				if tables[parts[0]] == "" && parts[1] != "" {
					tables[parts[0]] = parts[1] + "\n"
				}
				tables[parts[0]] += parts[2] + "\n"
			} else {
				name, kind, _ := strings.Cut(parts[0], "=")
				datatest.WriteFile(t, dir, name, DrawImage(&pool, i, kind))
			}
		}
	}

	for name, text := range tables {
		datatest.WriteFile(t, dir, name, []byte(text))
	}
	return dir
}

// DrawImage returns a PNG file of noise, or of two colours for a mask.
func DrawImage(pool png.EncoderBufferPool, seed int, kind string) []byte {
	m := image.NewGray(image.Rect(0, 0, 8, 8))
	random := rand.New(rand.NewPCG(uint64(seed), uint64(len(kind))))
	for i := range m.Pix {
		m.Pix[i] = byte(random.Uint32())
		if kind == "mask" {
			m.Pix[i] = m.Pix[i] % 2 * 255
		}
	}
	var b bytes.Buffer
	_ = (&png.Encoder{CompressionLevel: png.NoCompression, BufferPool: pool}).Encode(&b, m) // a buffer does not fail
	return b.Bytes()
}

// onePool reuses the encoder's large buffers. The tests that draw images do not run in parallel.
type onePool struct{ buffer *png.EncoderBuffer }

func (p *onePool) Get() *png.EncoderBuffer  { return p.buffer }
func (p *onePool) Put(b *png.EncoderBuffer) { p.buffer = b }

func ZipBytes(t testing.TB, members ...datatest.Member) []byte {
	t.Helper()
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, m := range members {
		h := &zip.FileHeader{Name: m.Name, Method: zip.Deflate}
		if m.Kind == tar.TypeSymlink {
			h.SetMode(os.ModeSymlink | 0o777)
		}
		f, err := w.CreateHeader(h)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write([]byte(m.Content)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// UTF16LE encodes text as Windows programs save "Unicode": UTF-16LE with a byte order mark.
func UTF16LE(text string) string {
	b := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(text)) {
		b = binary.LittleEndian.AppendUint16(b, unit)
	}
	return string(b)
}

// WriteEmptyFiles creates the named files in a new folder. They can be empty, because opening a
// dataset does not read images.
func WriteEmptyFiles(t testing.TB, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		datatest.WriteFile(t, dir, name, nil)
	}
	return dir
}

// ImageNames returns the names of n images in a folder.
func ImageNames(folder string, n int) []string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("%s/%03d.jpg", folder, i))
	}
	return names
}
