package datasets

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"image"
	"image/jpeg"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"mp/data"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// A synthetic dataset is packed with the real decoder and verified, first intact and then with each
// kind of corruption.
func TestDataSynthPackVerify(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "set")
	out, _ := cmdtest.RunData(t, exitcode.Done, "synth", dir, "--classes", "4", "--train-images", "80", "--val-images", "20")
	cmdtest.WantAll(t, out, "4 classes, 80 training and 20 validation images", "mp data pack "+dir)
	out, _ = cmdtest.RunData(t, exitcode.Done, "pack", dir, "--json")
	var packed struct{ Packs []pack.Built }
	if err := json.Unmarshal([]byte(out), &packed); err != nil || len(packed.Packs) != 2 || packed.Packs[0].Images != 80 || packed.Packs[1].Images != 20 {
		t.Fatalf("got %s, %v", out, err)
	}
	p, err := pack.Open(filepath.Join(dir, "train.pack"))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	checkAgainstStdlibDecoder(t, p, dir)
	out, _ = cmdtest.RunData(t, exitcode.Done, "verify", dir)
	cmdtest.WantAll(t, out, "train.txt: images 80", "val.pack: images 20", "hash "+packed.Packs[1].Hash)

	overwrite := func(name string, content []byte) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "images", name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	intact, err := os.ReadFile(filepath.Join(dir, "images/val/00000001.jpg"))
	if err != nil {
		t.Fatal(err)
	}
	overwrite("val/00000002.jpg", intact[:len(intact)*2/3])
	overwrite("val/00000003.jpg", []byte("\x89PNG and so on"))
	overwrite("val/00000004.jpg", encodeJPEG(t, image.NewRGBA(image.Rect(0, 0, 100, 128))))
	overwrite("val/00000005.jpg", encodeJPEG(t, image.NewGray(image.Rect(0, 0, 128, 128)))) // grayscale is valid
	_, errs := cmdtest.RunData(t, exitcode.BadInput, "pack", dir, "--split", "val", "--out", filepath.Join(dir, "packs"))
	cmdtest.WantAll(t, errs, "2 of 20 files cannot be used", "val/00000002.jpg", "val/00000003.jpg", "delete their lines", "--skip-bad 2")
	if left, _ := os.ReadDir(filepath.Join(dir, "packs")); len(left) != 0 {
		t.Errorf("a failed pack leaves %v", left)
	}
	out, errs = cmdtest.RunData(t, exitcode.BadInput, "verify", dir)
	cmdtest.WantAll(t, out, "val.txt: images 20, classes 4, problems 2")
	cmdtest.WantAll(t, errs, "problems found: 3", "00000002.jpg")

	raw, err := os.ReadFile(filepath.Join(dir, "val.pack"))
	if err != nil {
		t.Fatal(err)
	}
	raw[len(raw)-1] ^= 8
	flipped := filepath.Join(dir, "flipped.pack")
	if err := os.WriteFile(flipped, raw, 0o644); err != nil {
		t.Fatal(err)
	}
	_, errs = cmdtest.RunData(t, exitcode.BadInput, "verify", flipped, "--quiet")
	cmdtest.WantAll(t, errs, "flipped.pack is damaged: record 19 (val/00000020.jpg)")
}

func encodeJPEG(t *testing.T, img image.Image) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := jpeg.Encode(&b, img, nil); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// checkAgainstStdlibDecoder compares each image's mean gray level with image/jpeg's. Individual
// pixels differ, because its chroma upsampling differs from libjpeg-turbo's.
func checkAgainstStdlibDecoder(t *testing.T, p *pack.Pack, dir string) {
	t.Helper()
	for i := range 5 {
		f, err := os.Open(filepath.Join(dir, "images", p.Name(i)))
		if err != nil {
			t.Fatal(err)
		}
		img, err := jpeg.Decode(f)
		f.Close()
		if err != nil {
			t.Fatal(err)
		}
		want, got := 0.0, 0.0
		for y := range data.ImageSize {
			for x := range data.ImageSize {
				r, g, b, _ := img.At(x, y).RGBA()
				want += float64(r>>8 + g>>8 + b>>8)
			}
		}
		for _, v := range p.Record(i) {
			got += float64(v)
		}
		if d := (got - want) / data.RecordBytes; d < -1 || d > 1 {
			t.Errorf("%s: the mean differs by %.2f grey levels", p.Name(i), d)
		}
	}
}

func TestDataFetchUnpack(t *testing.T) {
	var archive bytes.Buffer
	z := gzip.NewWriter(&archive)
	w := tar.NewWriter(z)
	jpegBytes := encodeJPEG(t, image.NewRGBA(image.Rect(0, 0, 128, 128)))
	for _, name := range []string{"images/train/a/abbey/00000001.jpg", "images/val/00000001.jpg"} {
		if err := w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Size: int64(len(jpegBytes)), Mode: 0o644}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(jpegBytes); err != nil {
			t.Fatal(err)
		}
	}
	w.Close()
	z.Close()
	files := map[string][]byte{
		"/m/data.tar.gz": archive.Bytes(), "/kit/categories.txt": []byte("/a/abbey 0\n"),
		"/kit/train.txt": []byte("train/a/abbey/00000001.jpg 0\n"), "/kit/val.txt": []byte("val/00000001.jpg 0\n"),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content, ok := files[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Write(content)
	}))
	defer server.Close()

	dir := filepath.Join(t.TempDir(), "places")
	_, errs := cmdtest.RunData(t, exitcode.BadInput, "fetch", dir, "--url", server.URL+"/none.tar.gz", "--lists", "none")
	cmdtest.WantAll(t, errs, "none.tar.gz", "404", "--url")
	_, errs = cmdtest.RunData(t, exitcode.BadInput, "unpack", dir)
	cmdtest.WantAll(t, errs, "no .tar.gz archive in "+dir, "mp data fetch "+dir)
	out, _ := cmdtest.RunData(t, exitcode.Done, "fetch", dir, "--url", server.URL+"/m/data.tar.gz", "--lists", server.URL+"/kit/")
	cmdtest.WantAll(t, out, "data.tar.gz", "SHA-256", "next: mp data unpack "+dir)
	out, _ = cmdtest.RunData(t, exitcode.Done, "unpack", dir)
	cmdtest.WantAll(t, out, "2 files", "next: mp data pack "+dir)
	out, _ = cmdtest.RunData(t, exitcode.Done, "verify", dir, "--json")
	var result struct {
		Problems int
		Findings []pack.Findings
	}
	if err := json.Unmarshal([]byte(out), &result); err != nil || result.Problems != 0 || len(result.Findings) != 2 || result.Findings[1].Copies != 1 {
		t.Errorf("got %s, %v", out, err)
	}
}

func TestDataBadArguments(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		want string
		args []string
	}{
		{"no folder", []string{"pack", filepath.Join(dir, "none")}},
		{"no folder", []string{"verify", filepath.Join(dir, "none")}},
		{"no such file", []string{"verify", filepath.Join(dir, "none.pack")}},
		{"no images found", []string{"pack", dir}},
		{"choose 2 to 100000", []string{"synth", filepath.Join(dir, "x"), "--classes", "1"}},
		{"missing argument DIR", []string{"fetch"}},
		{"missing argument DIR", []string{"unpack"}},
	} {
		_, errs := cmdtest.RunData(t, exitcode.BadInput, c.args...)
		cmdtest.WantAll(t, errs, c.want)
	}
	if left, _ := os.ReadDir(dir); len(left) != 0 {
		t.Errorf("rejected commands created %v", left)
	}
}
