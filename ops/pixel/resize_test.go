package pixel

import (
	"errors"
	"math"
	"os"
	"testing"
)

func TestResize(t *testing.T) {
	for _, from := range [][2]int{{1, 1}, {5, 3}, {64, 48}, {128, 128}} {
		m := syntheticImage(from[0], from[1], 7)
		for _, to := range [][2]int{{1, 1}, {9, 4}, {64, 48}, {144, 144}, {31, 100}} {
			for _, method := range []Interpolation{Nearest, Bilinear, Bicubic} {
				got, err := Resize(m, to[0], to[1], method)
				if err != nil {
					t.Fatal(err)
				}
				maxDiff := 0.0
				for i, want := range referenceResize(m, to[0], to[1], method) {
					maxDiff = max(maxDiff, math.Abs(float64(got.Pix[i])-want))
				}
				if limit := 1.0; maxDiff > limit || method == Nearest && maxDiff > 0 {
					t.Errorf("%v to %v, interpolation %d: largest difference %.3f grey levels, want at most 1", from, to, method, maxDiff)
				}
			}
		}
	}
}

// testdata/opencv.bin holds OpenCV's results for a small image; see testdata/opencv.py. The sizes
// are not multiples of OpenCV's vector width, because its scalar tail rounds differently.
func TestResizeOpenCV(t *testing.T) {
	want, err := os.ReadFile("testdata/opencv.bin")
	if err != nil {
		t.Fatal(err)
	}
	m := Image{W: 32, H: 24}
	for y := range m.H {
		for x := range m.W {
			for c := range 3 {
				m.Pix = append(m.Pix, byte((x*x*(c+3)+y*y*7+x*y*(5-c))%256))
			}
		}
	}
	for _, to := range [][2]int{{36, 27}, {64, 48}, {20, 15}, {45, 24}} {
		for _, method := range []Interpolation{Nearest, Bilinear, Bicubic} {
			got, err := Resize(m, to[0], to[1], method)
			if err != nil {
				t.Fatal(err)
			}
			d, pos := maxByteDiff(t, got.Pix, want[:len(got.Pix)])
			if d > 0 {
				t.Errorf("to %v, interpolation %d: largest difference %d at byte %d", to, method, d, pos)
			}
			want = want[len(got.Pix):]
		}
	}
	if len(want) != 0 {
		t.Errorf("%d bytes of the golden left over", len(want))
	}
}

func TestScaleShort(t *testing.T) {
	for _, test := range []struct{ w, h, wantW, wantH int }{
		{128, 128, 144, 144}, {640, 480, 192, 144}, {100, 333, 144, 480}, {144, 200, 144, 200}, {3, 2, 216, 144},
	} {
		m, err := ScaleShort(syntheticImage(test.w, test.h, 1), 144, Bilinear)
		if err != nil {
			t.Fatal(err)
		}
		if m.W != test.wantW || m.H != test.wantH {
			t.Errorf("%d x %d became %d x %d, want %d x %d", test.w, test.h, m.W, m.H, test.wantW, test.wantH)
		}
	}
}

func TestResizeRejectsInvalidArguments(t *testing.T) {
	m := syntheticImage(4, 4, 1)
	for name, f := range map[string]func() error{
		"no pixels":     func() error { _, err := Resize(Image{}, 3, 3, Bilinear); return err },
		"wrong length":  func() error { _, err := Resize(Image{m.Pix[1:], 4, 4}, 3, 3, Bilinear); return err },
		"empty output":  func() error { _, err := Resize(m, 0, 3, Bilinear); return err },
		"huge output":   func() error { _, err := Resize(m, 1<<20, 1<<20, Bilinear); return err },
		"interpolation": func() error { _, err := Resize(m, 3, 3, 7); return err },
		"crop":          func() error { _, err := CropCenter(m, 5, 4); return err },
	} {
		if err := f(); !errors.Is(err, ErrArgument) {
			t.Errorf("%s: error %v, want ErrArgument", name, err)
		}
	}
}

func BenchmarkResize(b *testing.B) {
	m := syntheticImage(DefaultSize, DefaultSize, 1)
	for method, name := range []string{"nearest", "bilinear", "bicubic"} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := Resize(m, 144, 144, Interpolation(method)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
