package pixel

import (
	"bytes"
	"errors"
	"image"
	"image/color"
	"image/gif"
	"image/png"
	"math/rand/v2"
	"testing"

	"golang.org/x/image/tiff"
)

func encodedAs(t *testing.T, format string, m image.Image) []byte {
	var b bytes.Buffer
	var err error
	switch format {
	case "png":
		err = png.Encode(&b, m)
	case "gif":
		err = gif.Encode(&b, m, nil)
	default:
		err = tiff.Encode(&b, m, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestConversion(t *testing.T) {
	row := image.Rect(0, 0, 3, 1)
	rgba := &image.NRGBA{Pix: []byte{0, 0, 0, 0, 0, 0, 0, 255, 200, 100, 0, 51}, Stride: 12, Rect: row}
	palette := &image.Paletted{Pix: []byte{0, 1, 1}, Stride: 3, Rect: row, Palette: color.Palette{color.NRGBA{}, color.Black}}
	gray16 := &image.Gray16{Pix: []byte{0, 50, 1, 44, 4, 76}, Stride: 6, Rect: row} // 50, 300, 1100
	blue, ranged := Conversion{Composite: true, Background: [3]byte{0, 0, 255}}, Conversion{Low: 100, High: 1100}
	for i, c := range []struct {
		file    []byte
		conv    Conversion
		want    []byte
		content Content
	}{
		{encodedAs(t, "png", rgba), blue, []byte{0, 0, 255, 0, 0, 0, 40, 20, 204}, Content{Transparent: true}},
		{encodedAs(t, "tiff", rgba), blue, []byte{0, 0, 255, 0, 0, 0, 40, 20, 204}, Content{Transparent: true}},
		{encodedAs(t, "png", rgba), Conversion{}, []byte{0, 0, 0, 0, 0, 0, 200, 100, 0}, Content{Transparent: true}},
		{encodedAs(t, "png", palette), blue, []byte{0, 0, 255, 0, 0, 0, 0, 0, 0}, Content{Transparent: true}},
		{encodedAs(t, "gif", palette), blue, []byte{0, 0, 255, 0, 0, 0, 0, 0, 0}, Content{Transparent: true}},
		{encodedAs(t, "png", gray16), ranged, []byte{0, 0, 0, 51, 51, 51, 255, 255, 255}, Content{Has16Bit: true, Low: 50, High: 1100}},
		{encodedAs(t, "tiff", gray16), ranged, []byte{0, 0, 0, 51, 51, 51, 255, 255, 255}, Content{Has16Bit: true, Low: 50, High: 1100}},
		{encodedAs(t, "png", gray16), Conversion{}, []byte{0, 0, 0, 1, 1, 1, 4, 4, 4}, Content{Has16Bit: true, Low: 50, High: 1100}},
		{[]byte("P6 # a comment\n1 1\n255\n\n\x02\x03"), ranged, []byte{10, 2, 3}, Content{}},
		{[]byte("P3\n1 1\n15\n0 5 15"), blue, []byte{0, 85, 255}, Content{}},
		{[]byte("P5\n1 1\n4095\n\x01\x2c"), ranged, []byte{51, 51, 51}, Content{Has16Bit: true, Low: 300, High: 300}},
		{[]byte("P7\nWIDTH 1\nHEIGHT 1\nDEPTH 2\nMAXVAL 255\nTUPLTYPE GRAYSCALE_ALPHA\nENDHDR\n\xc8\x33"),
			blue, []byte{40, 40, 244}, Content{Transparent: true}},
	} {
		if m, err := c.conv.Decode(c.file); !bytes.Equal(m.Pix, c.want) || Survey(c.file) != c.content {
			t.Errorf("case %d: got %v, %v, %+v, want %v, %+v", i, m.Pix, err, Survey(c.file), c.want, c.content)
		}
	}
}

// Pad must equal resizing a padded copy, and Squash must equal resizing each axis separately. Other
// tests compare resizing with Pillow.
func TestPadAndSquash(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		w, h, size := 1+r.IntN(70), 1+r.IntN(70), 16+r.IntN(20)
		window := Window{Resize: size + r.IntN(9), Size: size, Crop: size, Interpolation: Interpolation(r.IntN(3))}
		square := func(n int) Image { return Image{Pix: make([]byte, n*n*3), W: n, H: n} }
		m, padded, stripes := Image{Pix: make([]byte, w*h*3), W: w, H: h}, square(max(w, h)), square(w)
		for i := range m.Pix {
			m.Pix[i] = byte(r.Uint32())
		}
		for y := range h {
			copy(padded.Pix[((y+(padded.H-h)/2)*padded.W+(padded.W-w)/2)*3:], m.Pix[y*w*3:][:w*3])
		}
		stripes.Pix = bytes.Repeat(m.Pix[:w*3], w)
		for aspect, pair := range map[Aspect][2]Image{Pad: {m, padded}, Squash: {{Pix: bytes.Repeat(m.Pix[:w*3], h), W: w, H: h}, stripes}} {
			fitted := window
			fitted.Aspect = aspect
			got, err := fitted.Apply(pair[0])
			if want, _ := window.Apply(pair[1]); err != nil || !bytes.Equal(got.Pix, want.Pix) {
				t.Fatalf("%+v of %d x %d differs (%v)", fitted, w, h, err)
			}
		}
	}
}

func FuzzNetpbm(f *testing.F) {
	for _, seed := range []string{
		"P6 1 1 255 abc", "P2 # c\n2 1 9 1 2", "P5 1 1 999 \x01\x01",
		"P7\nWIDTH 1\nHEIGHT 1\nDEPTH 4\nMAXVAL 255\nENDHDR\nabcd",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if !isNetpbm(file) {
			return
		}
		if m, err := DecodeFile(file); err != nil && !errors.Is(err, ErrData) || len(m.Pix) != 3*m.W*m.H {
			t.Errorf("got %d bytes for %d x %d, %v", len(m.Pix), m.W, m.H, err)
		}
	})
}

func TestIgnoreExif(t *testing.T) {
	files := readPillowFiles(t)
	stored := files["turned-1.jpg.rgb"]
	reference, err := DecodeFile(files["turned-1.jpg"])
	if err != nil {
		t.Fatal(err)
	}

	for name, wantWidth := range map[string]int{
		"turned-3.jpg": reference.W, "turned-6.jpg": reference.W, "turned.png": reference.W, "turned.webp": reference.W,
		"turned.tif": reference.H, // as in Pillow
	} {
		t.Run(name, func(t *testing.T) {
			source, err := Conversion{IgnoreExif: true}.Open(files[name])
			if err != nil {
				t.Fatal(err)
			}
			if source.W != wantWidth {
				t.Fatalf("got width %d, want %d", source.W, wantWidth)
			}

			got := Image{Pix: make([]byte, len(stored)), W: source.W, H: source.H}
			if err := source.ResizeRegion(got, source.Bounds(), Nearest); err != nil {
				t.Fatal(err)
			}
			if isJPEG(files[name]) && !bytes.Equal(got.Pix, stored) {
				t.Error("the pixels differ from Pillow's")
			}
		})
	}
}
