package pixel

import (
	"bytes"
	"errors"
	"image"
	"testing"
)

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
		if c, _, err := image.DecodeConfig(bytes.NewReader(file)); err == nil && c.Width*c.Height > 1<<20 {
			return // valid, but slow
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
