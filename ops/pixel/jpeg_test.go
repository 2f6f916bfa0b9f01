package pixel

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"image"
	"image/jpeg"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"testing"

	"mp/test/shared"
	"mp/test/testenv"
)

// readGolden returns the shared reference JPEGs, sorted by name, and the contents of the named file of
// expected pixels.
func readGolden(t testing.TB, pixels string) (jpegs [][]byte, pix []byte) {
	t.Helper()
	dir := filepath.Join(shared.Dir(t), "golden")
	pix, err := os.ReadFile(filepath.Join(dir, pixels))
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(filepath.Join(dir, "val100_jpeg.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	byName := map[string][]byte{}
	var names []string
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(h.Name, ".jpg") {
			b, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, h.Name)
			byName[h.Name] = b
		}
	}
	sort.Strings(names)
	for _, n := range names {
		jpegs = append(jpegs, byName[n])
	}
	if len(jpegs)*RecordBytes != len(pix) {
		t.Fatalf("%d JPEGs but %d bytes of pixels", len(jpegs), len(pix))
	}
	return jpegs, pix
}

// syntheticImage returns a smooth synthetic image with some noise.
func syntheticImage(w, h int, seed uint64) Image {
	r := rand.New(rand.NewPCG(seed, 1))
	m := Image{Pix: make([]byte, w*h*3), W: w, H: h}
	cx, cy := r.IntN(w), r.IntN(h)
	for y := range h {
		for x := range w {
			d := (x-cx)*(x-cx)/8 + (y-cy)*(y-cy)/8
			p := m.Pix[(y*w+x)*3:]
			p[0], p[1], p[2] = byte(min(255, d/4)), byte(255*x/w), byte(255*y/h/2+r.IntN(40))
		}
	}
	return m
}

func encode(t testing.TB, m image.Image, quality int) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := jpeg.Encode(&b, m, &jpeg.Options{Quality: quality}); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// maxByteDiff returns the largest absolute difference between two byte slices, and its index.
func maxByteDiff(t testing.TB, got, want []byte) (diff, pos int) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d bytes, want %d", len(got), len(want))
	}
	for i := range got {
		if d := max(int(got[i])-int(want[i]), int(want[i])-int(got[i])); d > diff {
			diff, pos = d, i
		}
	}
	return diff, pos
}

func TestDecodeGolden(t *testing.T) {
	jpegs, want := readGolden(t, "val100_rgb_u8_NHWC_100x128x128x3.bin")
	got := make([]byte, len(want))
	if errs := Decode(jpegs, got); errs != nil {
		t.Fatal(errors.Join(errs...))
	}
	if d, pos := maxByteDiff(t, got, want); d != 0 {
		t.Errorf("largest difference %d, at image %d byte %d, want none", d, pos/RecordBytes, pos%RecordBytes)
	}
}

// Pixels must agree with an independent decoder. Go's rounds the IDCT, upsampling and colour
// conversion differently, so the test bounds the mean squared error.
func TestDecodeAgainstGo(t *testing.T) {
	for _, quality := range []int{5, 40, 75, 95, 100} {
		m := syntheticImage(DefaultSize, DefaultSize, uint64(quality))
		j := encode(t, m, quality)
		got := make([]byte, RecordBytes)
		if errs := Decode([][]byte{j}, got); errs != nil {
			t.Fatalf("quality %d: %v", quality, errs[0])
		}
		ref, err := jpeg.Decode(bytes.NewReader(j))
		if err != nil {
			t.Fatal(err)
		}
		sum := 0
		for i := range DefaultSize * DefaultSize {
			r, g, b, _ := ref.At(i%DefaultSize, i/DefaultSize).RGBA()
			for c, v := range []uint32{r, g, b} {
				d := int(got[i*3+c]) - int(v>>8)
				sum += d * d
			}
		}
		if mse := float64(sum) / RecordBytes; mse > 25 {
			t.Errorf("quality %d: mean squared difference from image/jpeg %.2f, want below 25", quality, mse)
		}
	}
}

func TestDecodeGray(t *testing.T) {
	g := image.NewGray(image.Rect(0, 0, DefaultSize, DefaultSize))
	for i := range g.Pix {
		g.Pix[i] = byte(i / DefaultSize)
	}
	got := make([]byte, RecordBytes)
	if errs := Decode([][]byte{encode(t, g, 100)}, got); errs != nil {
		t.Fatal(errs[0])
	}
	for i := range DefaultSize * DefaultSize {
		for c := range 3 {
			if d := int(got[i*3+c]) - i/DefaultSize; d < -2 || d > 2 {
				t.Fatalf("pixel %d channel %d is %d, want %d", i, c, got[i*3+c], i/DefaultSize)
			}
		}
	}
}

func TestDecodeRejectsInvalidJPEGs(t *testing.T) {
	good := encode(t, syntheticImage(DefaultSize, DefaultSize, 1), 75)
	flipped := bytes.Clone(good)
	for i := len(flipped) / 2; i < len(flipped)/2+40; i++ {
		flipped[i] = 0xFF // markers inside the scan
	}
	cmyk := bytes.Clone(good)
	sof := bytes.Index(cmyk, []byte{0xFF, 0xC0})
	cmyk[sof+9] = 4 // four components, so that the header itself is wrong
	tests := []struct {
		name, want string
		jpeg       []byte
	}{
		{"empty", "empty", nil},
		{"one byte", "", []byte{0xFF}},
		{"text", "Not a JPEG", []byte("GIF89a, or anything else")},
		{"header only", "", good[:30]},
		{"truncated in the scan", "Premature end", good[:len(good)*2/3]},
		{"truncated before the end marker", "Premature end", good[:len(good)-2]},
		{"markers in the scan", "", flipped},
		{"wrong number of components", "", cmyk},
		{"another size", "64 x 32 pixels, want 128 x 128", encode(t, syntheticImage(64, 32, 2), 75)},
	}
	jpegs := [][]byte{good}
	for _, test := range tests {
		jpegs = append(jpegs, test.jpeg, good)
	}
	dst := make([]byte, len(jpegs)*RecordBytes)
	errs := Decode(jpegs, dst)
	if len(errs) != len(jpegs) {
		t.Fatalf("%d errors, want one for each of %d images", len(errs), len(jpegs))
	}
	for i, test := range tests {
		err := errs[2*i+1]
		if !errors.Is(err, ErrData) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: error %v, want ErrData with %q", test.name, err, test.want)
		}
		if test.name != "another size" {
			if _, err := DecodeAny(test.jpeg); !errors.Is(err, ErrData) {
				t.Errorf("%s: DecodeAny's error %v, want ErrData", test.name, err)
			}
		}
	}
	for i := 0; i < len(jpegs); i += 2 {
		if errs[i] != nil {
			t.Errorf("good image %d: %v", i, errs[i])
		}
		if !bytes.Equal(dst[i*RecordBytes:][:RecordBytes], dst[:RecordBytes]) {
			t.Errorf("good image %d decodes differently after a bad one", i)
		}
	}
}

// Corrupt input must yield pixels or an error, never a crash. An image must give the same result
// alone and in a batch, so no decoder state may leak between images.
func TestDecodeCorrupt(t *testing.T) {
	var valid [][]byte
	for i := range uint64(3) {
		valid = append(valid, encode(t, syntheticImage(DefaultSize, DefaultSize, i), 60))
	}
	r := rand.New(rand.NewPCG(1, 2))
	dst, alone := make([]byte, 6*RecordBytes), make([]byte, RecordBytes)
	rejected, rounds := 0, 1500
	if testenv.Race { // the race detector cannot check C code
		rounds = 300
	}
	for range rounds {
		jpegs := make([][]byte, 6)
		for i := range jpegs {
			j := bytes.Clone(valid[r.IntN(3)])
			if i%3 == 1 {
				for range 1 + r.IntN(4) {
					pos := r.IntN(len(j))
					if r.IntN(2) == 0 {
						pos = r.IntN(650) // in the headers and tables
					}
					j[pos] = byte(r.Uint32())
				}
				j = j[:len(j)-r.IntN(2)*r.IntN(len(j))]
			}
			if r.IntN(4) == 0 {
				j = append(j, "what comes after the end"...)
			}
			jpegs[i] = j
		}
		errs := Decode(jpegs, dst)
		for i, j := range jpegs {
			var got, want error
			if errs != nil {
				got = errs[i]
			}
			if e := Decode([][]byte{j}, alone); e != nil {
				want = e[0]
			}
			if got != nil || want != nil {
				if got == nil || want == nil || got.Error() != want.Error() {
					t.Fatalf("image %d: error %v, alone %v", i, got, want)
				}
				rejected++
				continue
			}
			if !bytes.Equal(dst[i*RecordBytes:][:RecordBytes], alone) {
				t.Fatalf("image %d: pixels differ from decoding it alone", i)
			}
		}
	}
	if rejected < rounds || rejected > 2*rounds { // two of every six are corrupt
		t.Errorf("%d of %d corrupt images rejected, want more than half and no others", rejected, 2*rounds)
	}
}

func TestDecodeAny(t *testing.T) {
	for _, size := range [][2]int{{1, 1}, {7, 300}, {333, 17}, {640, 480}} {
		m := syntheticImage(size[0], size[1], 9)
		got, err := DecodeAny(encode(t, m, 100))
		if err != nil {
			t.Fatalf("%v: %v", size, err)
		}
		if got.W != m.W || got.H != m.H || len(got.Pix) != len(m.Pix) {
			t.Fatalf("%v: got %d x %d, %d bytes", size, got.W, got.H, len(got.Pix))
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	j := encode(b, syntheticImage(DefaultSize, DefaultSize, 3), 75)
	jpegs := make([][]byte, 100)
	for i := range jpegs {
		jpegs[i] = j
	}
	dst := make([]byte, len(jpegs)*RecordBytes)
	for b.Loop() {
		if errs := Decode(jpegs, dst); errs != nil {
			b.Fatal(errs[0])
		}
	}
	b.ReportMetric(float64(b.N*len(jpegs))/b.Elapsed().Seconds(), "images/s")
}
