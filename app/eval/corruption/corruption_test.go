package corruption_test

import (
	"bytes"
	"image/png"
	"math"
	"os"
	"slices"
	"testing"

	"mp/app/eval/corruption"
)

// testImage returns the image of testdata/reference.py: gradients, a checkerboard and a dark disc.
func testImage(n int) []byte {
	var out []byte
	for i := range n * n {
		y, x := i/n, i%n
		for _, v := range []int{255 * x / n, 255 * y / n, 255 * (x + y) / (2 * n)} {
			if (8*x/n+8*y/n)%2 == 1 {
				v /= 2
			}
			if (2*x-n)*(2*x-n)+(2*y-n)*(2*y-n) < n*n/4 {
				v /= 4
			}
			out = append(out, byte(v))
		}
	}
	return out
}

// Every corruption matches an implementation in numpy, scipy and Pillow. testdata/reference.py
// stored sample pixels of each result in golden.png.
func TestAgreesWithReference(t *testing.T) {
	file, err := os.Open("testdata/golden.png")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	golden, err := png.Decode(file)
	if err != nil {
		t.Fatal(err)
	}
	key := corruption.Key(7, "drawn")
	for k, row := range [][2]int{{64, 1}, {64, 2}, {64, 3}, {64, 4}, {64, 5}, {224, 4}, {32, 1}, {32, 2}, {32, 3}, {32, 4}, {32, 5}} {
		size, severity := row[0], row[1]
		for column, c := range corruption.Table() {
			got, err := c.Apply(testImage(size), size, severity, key)
			if err != nil {
				t.Fatal(err)
			}
			largest, sum := 0., 0.
			for i := range 64 {
				y, x := i/8, i%8
				r, g, b, _ := golden.At(8*column+x, 8*k+y).RGBA()
				for channel, want := range []uint32{r, g, b} {
					at := (y*size/8+size/16)*size + x*size/8 + size/16
					diff := math.Abs(float64(got[3*at+channel]) - float64(want>>8))
					largest, sum = max(largest, diff), sum+diff/(3*64)
				}
			}
			maxTolerance, meanTolerance := 1., .05 // grey levels
			switch c.Name {
			case "pixelate":
				meanTolerance = .25 // Pillow also rounds the downsampled image
			case "jpeg_compression":
				maxTolerance, meanTolerance = 24, 1.5 // libjpeg subsamples the chroma differently
			}
			if largest > maxTolerance || sum > meanTolerance {
				t.Errorf("%s, %d pixels, severity %d: differs by %.0f levels, %.3f on average; want at most %.0f and %.3f",
					c.Name, size, severity, largest, sum, maxTolerance, meanTolerance)
			}
		}
	}
}

// The distortion grows with the severity, and depends on the key only for random corruptions.
func TestSeverityAndKey(t *testing.T) {
	const size = 96
	clean := testImage(size)
	distance := func(a, b []byte) (sum float64) {
		for i := range a {
			sum += math.Abs(float64(a[i]) - float64(b[i]))
		}
		return sum / float64(len(a))
	}
	deterministic := map[string]bool{
		"defocus_blur": true, "zoom_blur": true, "brightness": true, "contrast": true, "pixelate": true,
		"jpeg_compression": true, "gaussian_blur": true, "saturate": true,
	}
	for _, c := range corruption.Table() {
		weak, err := c.Apply(clean, size, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		strong, err := c.Apply(clean, size, 5, 1)
		if err != nil {
			t.Fatal(err)
		}
		other, err := c.Apply(clean, size, 1, 2)
		if err != nil {
			t.Fatal(err)
		}
		// pixelate's boxes may align with the checkerboard
		grows := !slices.Contains([]string{"saturate", "elastic_transform", "pixelate"}, c.Name)
		if distance(weak, clean) < .5 || grows && distance(strong, clean) <= distance(weak, clean) {
			t.Errorf("%s changes a value by %.2f levels at severity 1 and by %.2f at 5",
				c.Name, distance(weak, clean), distance(strong, clean))
		}
		if bytes.Equal(weak, other) != deterministic[c.Name] {
			t.Errorf("%s: two keys give equal images: %v", c.Name, !deterministic[c.Name])
		}
		if !bytes.Equal(clean, testImage(size)) {
			t.Fatalf("%s modified its input", c.Name)
		}
	}
}

func TestFind(t *testing.T) {
	all, err := corruption.Find([]string{"fog", "all"})
	if err != nil || len(all) != 15 || all[0].Name != "fog" {
		t.Errorf("found %d corruptions from %q, %v; want the fifteen of the benchmark, fog first", len(all), all[0].Name, err)
	}
	for _, names := range [][]string{nil, {"rain"}, {""}} {
		if _, err := corruption.Find(names); err == nil {
			t.Errorf("Find(%q) succeeded, want an error", names)
		}
	}
}

func BenchmarkApply(b *testing.B) {
	for _, c := range corruption.Table() {
		b.Run(c.Name, func(b *testing.B) {
			clean := testImage(128)
			for i := range b.N {
				if _, err := c.Apply(clean, 128, i%5+1, uint64(i)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
