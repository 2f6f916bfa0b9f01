package pixel

import (
	"bytes"
	"errors"
	"image/png"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/image/vp8"
	"golang.org/x/image/vp8l"
)

// isSlowToDecode reports whether a file declares a large image that is within MaxPixels. A few bytes can take longer to decode
// than the ten seconds that the fuzzer allows.
func isSlowToDecode(file []byte) bool {
	pixels := countDeclaredPixels(file)
	return pixels > 1<<20 && pixels <= MaxPixels
}

// countDeclaredPixels reads the size as the decoders do: they accept files that image.DecodeConfig rejects.
// It ignores errors, because the decoders return them quickly.
func countDeclaredPixels(file []byte) int {
	switch {
	case isJPEG(file):
		w, h, _ := jpegSize(file)
		return w * h
	case isPNG(file):
		c, _ := png.DecodeConfig(bytes.NewReader(file))
		return c.Width * c.Height
	case isWebP(file):
		return countWebPPixels(file[12:])
	case isTIFF(file):
		p, _ := readTIFFPage(file)
		return p.width * p.height
	case matchPrefix("GIF87a", "GIF89a")(file):
		h, _ := readGIFHeader(file)
		return h.canvas.X * h.canvas.Y
	case matchPrefix("BM")(file):
		f, _ := readBMP(file)
		return f.width * f.height
	}
	return 0 // a PPM file stores every pixel
}

// countWebPPixels returns the size of the largest canvas or bitstream in chunks that is within MaxPixels.
func countWebPPixels(chunks []byte) (largest int) {
	forEachWebPChunk(chunks, func(name string, data []byte) bool {
		pixels := 0
		switch {
		case name == "VP8X" && len(data) >= 10:
			pixels = (1 + int24(data[4:])) * (1 + int24(data[7:]))
		case name == "ANMF" && len(data) >= 16:
			pixels = countWebPPixels(data[16:])
		case name == "VP8 ":
			d := vp8.NewDecoder()
			d.Init(bytes.NewReader(data), len(data))
			h, _ := d.DecodeFrameHeader()
			pixels = h.Width * h.Height
		case name == "VP8L":
			c, _ := vp8l.DecodeConfig(bytes.NewReader(data))
			pixels = c.Width * c.Height
		}
		if pixels <= MaxPixels {
			largest = max(largest, pixels)
		}
		return false
	})
	return largest
}

func TestDeclaredPixelsMatchDecodedOnes(t *testing.T) {
	for name, file := range imageFiles(t) {
		if isNetpbm(file) {
			continue
		}
		m, err := DecodeFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if got := countDeclaredPixels(file); got != m.W*m.H {
			t.Errorf("%s: got %d pixels, want %d x %d", name, got, m.W, m.H)
		}
	}
}

func TestLargeWebPWithStrayAlphaIsSlowToDecode(t *testing.T) {
	header := []byte("\x00\x00\x00\x9d\x01\x2a\x00\x10\x00\x10") // a key frame of 4,096 x 4,096
	chunks := slices.Concat([]byte("WEBP"), webpChunk("ALPH", []byte{0}), webpChunk("VP8 ", header))
	if !isSlowToDecode(webpChunk("RIFF", chunks)) {
		t.Error("the fuzz targets would decode it")
	}
}

func FuzzDecodeFile(f *testing.F) {
	for name, file := range imageFiles(f) {
		if ext := filepath.Ext(name); ext == ".tif" || ext == ".bmp" || ext == ".webp" {
			f.Add(file)
		}
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if isSlowToDecode(file) {
			return
		}
		if m, err := DecodeFile(file); err != nil && !errors.Is(err, ErrData) || len(m.Pix) != 3*m.W*m.H {
			t.Errorf("got %d bytes for %d x %d, %v", len(m.Pix), m.W, m.H, err)
		}
	})
}

// Packing reads a file in other ways than Conversion.Decode: it resizes a JPEG while decoding it, and counts frames. It
// must accept every file that Decode does, and the record must depend on nothing but the file.
func FuzzDecodeRecord(f *testing.F) {
	for _, file := range imageFiles(f) {
		f.Add(file)
	}
	window := Square(MinSize)
	window.Conversion = Conversion{Composite: true, Background: [3]byte{0, 0, 255}}
	f.Fuzz(func(t *testing.T, file []byte) {
		HasSeveralFrames(file)
		if isSlowToDecode(file) {
			return
		}
		first, second := make([]byte, 3*MinSize*MinSize), bytes.Repeat([]byte{255}, 3*MinSize*MinSize)
		if err := decodeRecord(file, window, first); err != nil {
			if _, whole := window.Conversion.Decode(file); !errors.Is(err, ErrData) || whole == nil {
				t.Fatalf("got %v for a record, and %v for the whole image", err, whole)
			}
			return
		}
		if err := decodeRecord(file, window, second); err != nil || !bytes.Equal(first, second) {
			t.Errorf("a second record differs: %v", err)
		}
	})
}
