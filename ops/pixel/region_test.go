package pixel

import (
	"bytes"
	"image"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"testing"
)

// checkRegions compares regions and windows of a JPEG, which mp's Huffman decoder reads, with libjpeg's decoding of the whole file.
func checkRegions(t *testing.T, file []byte) {
	t.Helper()
	source, err := Conversion{}.Open(file)
	if err != nil || source.jpeg == nil || source.W*source.H > 1<<20 {
		return
	}
	whole, wholeErr := Conversion{}.Decode(file)
	for _, w := range []Window{{Resize: 3 * MinSize, Size: MinSize, Crop: MinSize, Interpolation: Bicubic}, {Resize: MinSize + 1, Size: MinSize, Crop: MinSize, Aspect: Pad}} {
		got := make([]byte, 3*w.Size*w.Size)
		if errs := w.Decode([][]byte{file}, got); (errs == nil) != (wholeErr == nil) {
			t.Fatalf("%+v: got errors %v, want %v", w, errs, wholeErr)
		}
		if want, _ := w.Apply(whole); wholeErr == nil && !bytes.Equal(got, want.Pix) {
			t.Fatalf("%+v differs from the window of the whole image", w)
		}
	}
	inner := image.Rect(source.W/2, source.H/2, source.W*3/4+1, source.H*3/4+1)
	for _, box := range []image.Rectangle{source.Bounds(), inner} {
		got := Image{Pix: make([]byte, 3*box.Dx()*box.Dy()), W: box.Dx(), H: box.Dy()}
		err := source.ResizeRegion(got, box, Bilinear)
		if wholeErr != nil {
			if err == nil && box == source.Bounds() {
				t.Fatalf("got no error, want %v", wholeErr)
			}
			continue
		}
		if err != nil {
			t.Fatalf("%v: %v", box, err)
		}
		for y := range got.H {
			if !bytes.HasPrefix(whole.Pix[3*((box.Min.Y+y)*whole.W+box.Min.X):], got.Pix[3*y*got.W:][:3*got.W]) {
				t.Fatalf("%v: row %d differs from that of the whole image", box, y)
			}
		}
	}
}

func listRegionFiles(t testing.TB) (files [][]byte) {
	for _, file := range imageFiles(t) {
		if isJPEG(file) {
			files = append(files, file)
		}
	}
	for _, quality := range []int{5, 75, 100} {
		files = append(files, encode(t, syntheticImage(131, 77, 1), quality))
	}
	return files
}

func FuzzRegion(f *testing.F) {
	for _, file := range listRegionFiles(f) {
		f.Add(file)
	}
	f.Fuzz(checkRegions)
}

func TestRegionsOfDamagedJPEGsMatchLibjpeg(t *testing.T) {
	for _, file := range listRegionFiles(t) {
		r := rand.New(rand.NewPCG(1, uint64(len(file))))
		for range 100 {
			damaged := bytes.Clone(file)
			damaged[r.IntN(len(file))] = byte(r.Uint32())
			checkRegions(t, damaged)
		}
		checkRegions(t, file[:len(file)*3/4])
		checkRegions(t, append(bytes.Clone(file[:len(file)*3/4]), 0xff, 0xd9))
	}
}

func TestHuffmanDecoderNeedsCheckedLibrary(t *testing.T) {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	library, err := os.ReadFile(string(regexp.MustCompile(`/\S*libjpeg\S*`).Find(maps)))
	if err != nil {
		t.Fatal(err)
	}
	isChecked := bytes.Contains(library, []byte("libjpeg-turbo version 2.1.5 "))

	isActive, reason := QueryHuffmanDecoder()
	if strings.Contains(reason, "jpegint.h") || strings.Contains(reason, "BMI2") {
		t.Skip(reason)
	}
	if isActive != isChecked {
		t.Errorf("got active %t (%s), want %t", isActive, reason, isChecked)
	}
}
