package pixel

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/color"
	"image/png"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"
)

// readPillowFiles returns the files in testdata/pillow.zip by name; see testdata/pillow.py.
func readPillowFiles(t testing.TB) map[string][]byte {
	t.Helper()
	z, err := zip.OpenReader("testdata/pillow.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	files := map[string][]byte{}
	for _, f := range z.File {
		r, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		if files[f.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// imageFiles returns the image files in testdata/pillow.zip that have expected pixels.
func imageFiles(t testing.TB) map[string][]byte {
	t.Helper()
	files, images := readPillowFiles(t), map[string][]byte{}
	for name, b := range files {
		if files[name+".rgb"] != nil {
			images[name] = b
		}
	}
	if len(images) < 30 {
		t.Fatalf("%d images in testdata/pillow.zip, want more", len(images))
	}
	return images
}

func TestDecodeFilePillow(t *testing.T) {
	files := readPillowFiles(t)
	for name, file := range imageFiles(t) {
		m, err := DecodeFile(file)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		want := files[name+".rgb"]
		if len(m.Pix) != m.W*m.H*3 || len(m.Pix) != len(want) {
			t.Errorf("%s: %d x %d pixels in %d bytes, want %d", name, m.W, m.H, len(m.Pix), len(want))
			continue
		}
		if d, pos := maxByteDiff(t, m.Pix, want); d != 0 {
			t.Errorf("%s: largest difference from Pillow %d, at byte %d, want none", name, d, pos)
		}
		// DecodeRecords has a separate code path, which streams JPEGs.
		for _, size := range []int{16, 31} {
			record := make([]byte, size*size*3)
			if errs := DecodeRecords([][]byte{file}, size, record); errs != nil {
				t.Errorf("%s: %v", name, errs[0])
			}
			fitted, err := Fit(m, size)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(record, fitted.Pix) {
				t.Errorf("%s: the record of size %d differs from the result of Fit", name, size)
			}
		}
	}
}

func TestFitPillow(t *testing.T) {
	files := readPillowFiles(t)
	for name, c := range map[string]struct{ w, h, size int }{
		"61x50-16": {61, 50, 16}, "40x93-24": {40, 93, 24}, "300x31-16": {300, 31, 16},
		"17x23-40": {17, 23, 40}, "33x32-32": {33, 32, 32}, "32x35-32": {32, 35, 32},
	} {
		m := Image{W: c.w, H: c.h}
		for y := range m.H {
			for x := range m.W {
				for c := range 3 {
					m.Pix = append(m.Pix, byte((x*x*(c+3)+y*y*7+x*y*(5-c))/16%256))
				}
			}
		}
		got, err := Fit(m, c.size)
		if err != nil {
			t.Fatal(err)
		}
		if d, pos := maxByteDiff(t, got.Pix, files[name]); d != 0 {
			t.Errorf("%s: largest difference from Pillow %d, at byte %d, want none", name, d, pos)
		}
	}
}

// 16-bit values keep their high byte, and premultiplied colours are divided by alpha.
func TestDecodeFileDepths(t *testing.T) {
	box := image.Rect(0, 0, 5, 3)
	gray, deep, multiplied := image.NewGray16(box), image.NewNRGBA64(box), image.NewRGBA(box)
	var wantGray, wantDeep, wantMultiplied []byte
	for y := range 3 {
		for x := range 5 {
			v := uint16(x*9000 + y*5000 + 77)
			gray.SetGray16(x, y, color.Gray16{v})
			deep.SetNRGBA64(x, y, color.NRGBA64{v, v + 3000, 65535 - v, 40000})
			multiplied.SetRGBA(x, y, color.RGBA{byte(10 * x), 50, byte(20 * y), 100})
			wantGray = append(wantGray, byte(v>>8), byte(v>>8), byte(v>>8))
			wantDeep = append(wantDeep, byte(v>>8), byte((v+3000)>>8), byte((65535-v)>>8))
			wantMultiplied = append(wantMultiplied, byte(10*x*255/100), 127, byte(20*y*255/100))
		}
	}
	for name, c := range map[string]struct {
		m      image.Image
		encode func(io.Writer, image.Image) error
		want   []byte
	}{
		"grey PNG":           {gray, png.Encode, wantGray},
		"16-bit PNG":         {deep, png.Encode, wantDeep},
		"16-bit TIFF":        {deep, func(w io.Writer, m image.Image) error { return tiff.Encode(w, m, nil) }, wantDeep},
		"premultiplied TIFF": {multiplied, func(w io.Writer, m image.Image) error { return tiff.Encode(w, m, nil) }, wantMultiplied},
		"BMP":                {multiplied, bmp.Encode, nil},
	} {
		var b bytes.Buffer
		if err := c.encode(&b, c.m); err != nil {
			t.Fatal(err)
		}
		got, err := DecodeFile(b.Bytes())
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if c.want != nil && !bytes.Equal(got.Pix, c.want) {
			t.Errorf("%s: pixels %v, want %v", name, got.Pix, c.want)
		}
	}
}

// Truncated files are rejected, and any corruption yields pixels or ErrData.
func TestDecodeFileCorrupt(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 9))
	for name, valid := range imageFiles(t) {
		for _, part := range []int{20, 50, 80} {
			if part == 80 && strings.HasPrefix(name, "animation") {
				continue // the first frame is complete
			}
			if _, err := DecodeFile(valid[:len(valid)*part/100]); !errors.Is(err, ErrData) {
				t.Errorf("%s, truncated to %d %%: error %v, want ErrData", name, part, err)
			}
		}
		record := make([]byte, 16*16*3)
		for range 300 {
			file := bytes.Clone(valid)
			for range 1 + r.IntN(4) {
				pos := r.IntN(len(file))
				if r.IntN(2) == 0 {
					pos = r.IntN(min(len(file), 64)) // in the header
				}
				file[pos] = byte(r.Uint32())
			}
			if errs := DecodeRecords([][]byte{file}, 16, record); errs != nil && !errors.Is(errs[0], ErrData) {
				t.Errorf("%s, corrupt: error %v, want ErrData", name, errs[0])
			}
		}
	}
}

// Many cameras and programs write harmless extra bytes into JPEGs.
func TestDecodeFileToleratesExtraJPEGBytes(t *testing.T) {
	valid := readPillowFiles(t)["rgb.jpg"]
	want, err := DecodeFile(valid)
	if err != nil {
		t.Fatal(err)
	}
	version := bytes.Index(valid, []byte("JFIF\x00")) + 5
	tables := bytes.Index(valid, []byte{0xFF, 0xDB})
	if version < 5 || tables < 0 {
		t.Fatal("no JFIF segment or no table in rgb.jpg")
	}
	for name, file := range map[string][]byte{
		"bytes between segments": bytes.Join([][]byte{valid[:tables], valid[tables:]}, []byte{0, 0, 7}),
		"bytes after the end":    append(bytes.Clone(valid), "a thumbnail, a film or anything else"...),
		"an unknown version":     bytes.Join([][]byte{valid[:version], valid[version+1:]}, []byte{9}),
		"bytes before the end":   bytes.Join([][]byte{valid[:len(valid)-2], valid[len(valid)-2:]}, []byte{0, 0, 0}),
	} {
		if got, err := DecodeFile(file); err != nil || !bytes.Equal(got.Pix, want.Pix) {
			t.Errorf("%s: got error %v or different pixels", name, err)
		}
	}
}

// Some encoders write a transparent index beyond the colour table. Browsers and Pillow accept such
// files.
func TestDecodeFileGIFTransparentIndexOutOfRange(t *testing.T) {
	file := "GIF89a\x01\x00\x01\x00\x80\x00\x00" + "\x0a\x14\x1e\x28\x32\x3c" + "!\xf9\x04\x01\x00\x00\x03\x00" +
		",\x00\x00\x00\x00\x01\x00\x01\x00\x00" + "\x02\x02\x5c\x01\x00;"
	if m, err := DecodeFile([]byte(file)); err != nil || !bytes.Equal(m.Pix, []byte{0, 0, 0}) {
		t.Errorf("pixels %v, error %v, want one black pixel", m.Pix, err)
	}
}

func TestDecodeFileRejectsUnsupportedFiles(t *testing.T) {
	header := []byte("IHDR\x00\x00\x40\x00\x00\x00\x40\x00\x08\x02\x00\x00\x00")
	largePNG := binary.BigEndian.AppendUint32(append([]byte("\x89PNG\r\n\x1a\n\x00\x00\x00\x0d"), header...), crc32.ChecksumIEEE(header))
	largeJPEG := bytes.Clone(readPillowFiles(t)["rgb.jpg"])
	binary.BigEndian.PutUint32(largeJPEG[bytes.Index(largeJPEG, []byte{0xFF, 0xC0})+5:], 0x4000_4000)
	for name, c := range map[string]struct{ file, want string }{
		"nothing":    {"", "empty"},
		"text":       {"a picture, I promise", "not a JPEG, PNG, WebP, BMP, TIFF, PPM or GIF"},
		"HEIC":       {"\x00\x00\x00\x18ftypheic\x00\x00\x00\x00mif1heic", "heif-convert"},
		"HEIC, late": {"\x00\x00\x00\x18ftypmif1\x00\x00\x00\x00mif1heic", "heif-convert"},
		"AVIF":       {"\x00\x00\x00\x1cftypmif1\x00\x00\x00\x00mif1avifmiaf", "avifdec"},
		"web page":   {"\n<!DOCTYPE html><html>404", "web page"},
		"drawing":    {"<svg xmlns='http://www.w3.org/2000/svg'/>", "SVG"},
		"odd GIF":    {"GIF89a\x01\x00\x01\x00\x00\x00\x00!\xf9\x00\x01,\x00\x00\x00\x00\x01\x00\x01\x00\x00", "GIF"},
		"large JPEG": {string(largeJPEG), "16384 x 16384 pixels, more than the limit of 100 megapixels"},
		"large PNG":  {string(largePNG), "16384 x 16384 pixels, more than the limit of 100 megapixels"},
		"large GIF": {"GIF89a\xff\xff\xff\xff\x00\x00\x00,\x00\x00\x00\x00\x01\x00\x01\x00\x00",
			"65535 x 65535 pixels, more than the limit of 100 megapixels"},
	} {
		_, err := DecodeFile([]byte(c.file))
		if !errors.Is(err, ErrData) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want ErrData with %q", name, err, c.want)
		}
	}
}

// The pixel limit does not apply to baseline JPEGs, which are decoded row by row. These files
// declare a huge size but are truncated.
func TestDecodeRecordsOfLargePhotographs(t *testing.T) {
	for name, c := range map[string]struct {
		frame byte
		want  string
	}{"rgb.jpg": {0xC0, "remature end"}, "progressive.jpg": {0xC2, "16384 x 16384 pixels, more than the limit of 100 megapixels"}} {
		file := bytes.Clone(readPillowFiles(t)[name])
		binary.BigEndian.PutUint32(file[bytes.Index(file, []byte{0xFF, c.frame})+5:], 0x4000_4000)
		errs := DecodeRecords([][]byte{file}, 16, make([]byte, 16*16*3))
		if errs == nil || !errors.Is(errs[0], ErrData) || !strings.Contains(errs[0].Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, errs, c.want)
		}
	}
}

func TestDecodeRecords(t *testing.T) {
	m := syntheticImage(40, 40, 1)
	var same bytes.Buffer
	if err := png.Encode(&same, m); err != nil {
		t.Fatal(err)
	}
	jpeg := encode(t, m, 90)
	decoded, err := DecodeAny(jpeg)
	if err != nil {
		t.Fatal(err)
	}
	dst := make([]byte, 4*len(m.Pix))
	errs := DecodeRecords([][]byte{same.Bytes(), jpeg[:len(jpeg)/2], jpeg, nil}, 40, dst)
	if len(errs) != 4 {
		t.Fatalf("got errors %v, want one entry per file", errs)
	}
	validAccepted := errs[0] == nil && errs[2] == nil
	if !validAccepted || !errors.Is(errs[1], ErrData) || !errors.Is(errs[3], ErrData) {
		t.Fatalf("got errors %v, want ErrData for the second and fourth file only", errs)
	}
	if !bytes.Equal(dst[:len(m.Pix)], m.Pix) || !bytes.Equal(dst[2*len(m.Pix):3*len(m.Pix)], decoded.Pix) {
		t.Error("images that already have the record's size were modified")
	}
}

func BenchmarkDecodeRecords(b *testing.B) {
	for name, size := range map[string][2]int{"same": {128, 128}, "photograph": {2000, 1500}} {
		b.Run(name, func(b *testing.B) {
			files, dst := [][]byte{encode(b, syntheticImage(size[0], size[1], 3), 85)}, make([]byte, RecordBytes)
			for b.Loop() {
				if errs := DecodeRecords(files, DefaultSize, dst); errs != nil {
					b.Fatal(errs[0])
				}
			}
		})
	}
}
