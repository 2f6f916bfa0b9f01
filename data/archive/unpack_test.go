package archive

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/internal/atomicfile"
)

func TestUnpackSeveralArchives(t *testing.T) {
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "new", "place")
	datatest.WriteFile(t, from, "0.tar.gz", datatest.Gzip(t, datatest.Tar(t,
		datatest.Member{Name: "images/", Kind: tar.TypeDir}, datatest.Member{Name: "images/train/a/1.jpg", Content: "one"})))
	datatest.WriteFile(t, from, "1.tar.gz", datatest.Gzip(t, datatest.Tar(t,
		datatest.Member{Name: "./images/train/a/2.jpg", Content: "two"}, datatest.Member{Name: "objects/x.xml", Content: "x"})))
	datatest.WriteFile(t, from, "2.tar", datatest.Tar(t, datatest.Member{Name: "images/val/3.jpg", Content: "three"}))
	datatest.WriteFile(t, to, "images/train/a/0.jpg", []byte("older"))
	datatest.WriteFile(t, to, "images/train/a/1.jpg", []byte("edited"))
	_, err := Unpack(t.Context(), Config{Archives: List(from), Dir: to})
	datatest.WantError(t, err, "1.jpg already exists, and differs")
	datatest.WantFile(t, to, "images/train/a/1.jpg", "edited")
	datatest.WantDirEntries(t, to, "images")

	datatest.WriteFile(t, to, "images/train/a/1.jpg", []byte("on")) // an incomplete copy
	var last, total int64
	got, err := Unpack(context.Background(), Config{Archives: List(from), Dir: to, Progress: func(d, n int64) { last, total = d, n }})
	if err != nil || got.Files != 4 || got.Bytes != int64(len("one"+"two"+"x"+"three")) {
		t.Fatalf("got %+v, %v", got, err)
	}
	if last != total || total == 0 {
		t.Errorf("progress ended at %d of %d", last, total)
	}
	datatest.WantFile(t, to, "images/train/a/0.jpg", "older")
	datatest.WantFile(t, to, "images/train/a/1.jpg", "one")
	datatest.WantFile(t, to, "images/train/a/2.jpg", "two")
	datatest.WantFile(t, to, "images/val/3.jpg", "three")
	datatest.WantDirEntries(t, to, "images", "objects")
	if info, err := os.Stat(filepath.Join(to, "objects/x.xml")); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("mode: got %v, %v", info.Mode(), err)
	}
}

func TestUnpackRefuses(t *testing.T) {
	good := datatest.Member{Name: "images/train/1.jpg", Content: "one"}
	noise := string(testContent(1))
	valid := datatest.Gzip(t, datatest.Tar(t, datatest.Member{Name: "a.jpg", Content: noise}))
	flipped := bytes.Clone(valid)
	flipped[len(flipped)/2] ^= 4
	wrongSum := bytes.Clone(valid)
	wrongSum[len(wrongSum)-6] ^= 1
	symlink := datatest.Member{Name: "l", Kind: tar.TypeSymlink, Link: "/etc"}
	zeros := datatest.Member{Name: "zeros", Content: strings.Repeat("\x00", 300_000)}
	for name, c := range map[string]struct {
		archive []byte
		want    string
	}{
		"traversal":      {datatest.Tar(t, good, datatest.Member{Name: "images/../../out.jpg", Content: "x"}), "is outside the"},
		"parent":         {datatest.Tar(t, good, datatest.Member{Name: "..", Kind: tar.TypeDir}), "is outside the"},
		"absolute":       {datatest.Tar(t, good, datatest.Member{Name: "/tmp/out.jpg", Content: "x"}), "is outside the"},
		"symbolic link":  {datatest.Tar(t, good, symlink, datatest.Member{Name: "l/passwd", Content: "x"}), "is a link"},
		"hard link":      {datatest.Tar(t, good, datatest.Member{Name: "l", Kind: tar.TypeLink, Link: "images/train/1.jpg"}), "is a link"},
		"device":         {datatest.Tar(t, good, datatest.Member{Name: "null", Kind: tar.TypeChar}), "neither file nor folder"},
		"control":        {datatest.Tar(t, good, datatest.Member{Name: "a\nb", Content: "x"}), "control character"},
		"file as folder": {datatest.Tar(t, good, datatest.Member{Name: "images/train/1.jpg/2.jpg", Content: "x"}), "1.jpg"},
		"too large":      {datatest.Gzip(t, datatest.Tar(t, good, zeros)), "more than 200000 bytes"},
		"too many":       {datatest.Tar(t, good, good, good, good, good, good, good, good, good, good), "more than 10 files"},
		"many folders":   {datatest.Tar(t, good, datatest.Member{Name: "a/b/c/d/e/f/g/h/i/j", Kind: tar.TypeDir}), "more than 10 files"},
		"cut":            {valid[:len(valid)-2000], "truncated"},
		"cut in a file":  {datatest.Tar(t, datatest.Member{Name: "a.jpg", Content: noise})[:5000], "truncated"},
		"flipped":        {flipped, "corrupt"},
		"checksum":       {wrongSum, "corrupt"},
		"tail":           {datatest.Gzip(t, append(datatest.Tar(t, good), make([]byte, 3<<20)...)), "follow its last file"},
		"web page":       {[]byte("<html>" + strings.Repeat("not here ", 200)), "not a tar archive"},
		"no file":        {datatest.Tar(t, datatest.Member{Name: "images", Kind: tar.TypeDir}), "contain no files"},
		"empty":          {nil, "no file"},
	} {
		t.Run(name, func(t *testing.T) {
			from, parent := t.TempDir(), t.TempDir()
			to := filepath.Join(parent, "new")
			datatest.WriteFile(t, from, "0.tar", datatest.Tar(t, datatest.Member{Name: "images/train/0.jpg", Content: "zero"}))
			archives := List(from)
			if strings.Contains(c.want, "no file") {
				archives = nil
			}
			datatest.WriteFile(t, from, "x.tar", c.archive)
			archives = append(archives, filepath.Join(from, "x.tar"))
			_, err := Unpack(context.Background(), Config{Archives: archives, Dir: to, MaxBytes: 200_000, MaxFiles: 10})
			datatest.WantError(t, err, c.want)
			if !errors.Is(err, data.ErrData) {
				t.Errorf("error %v is not ErrData", err)
			}
			datatest.WantDirEntries(t, parent)
			datatest.WantDirEntries(t, from, "0.tar", "x.tar")
		})
	}
}

func TestUnpackErrorsNameTheArchive(t *testing.T) {
	dir := t.TempDir()
	_, err := Unpack(context.Background(), Config{Archives: []string{filepath.Join(dir, "gone.tar.gz")}, Dir: dir})
	datatest.WantError(t, err, "gone.tar.gz", "no such file")
	datatest.WriteFile(t, dir, "x.tar.gz", []byte("text"))
	_, err = Unpack(context.Background(), Config{Archives: List(dir), Dir: dir})
	datatest.WantError(t, err, filepath.Join(dir, "x.tar.gz"))
	datatest.WriteFile(t, dir, "y.tar.gz", datatest.Tar(t, datatest.Member{Name: "f", Content: "x"}))
	_, err = Unpack(context.Background(), Config{Archives: []string{filepath.Join(dir, "y.tar.gz")}, Dir: filepath.Join(dir, "x.tar.gz")})
	datatest.WantError(t, err, "not a directory")
}

func TestUnpackCleansUpAfterErrors(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	datatest.WriteFile(t, from, "0.tar", datatest.Tar(t,
		datatest.Member{Name: "a", Content: string(testContent(1))}, datatest.Member{Name: "b", Content: "b"}))
	datatest.WriteFile(t, to, stagingName+"/left/over.jpg", []byte("of a killed process"))
	ctx, cancel := context.WithCancel(context.Background())
	c := Config{Archives: List(from), Dir: to, Progress: func(int64, int64) { cancel() }}
	if _, err := Unpack(ctx, c); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: got %v", err)
	}
	datatest.WantDirEntries(t, to)
	unlock, err := atomicfile.LockDir(to)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Unpack(context.Background(), c)
	datatest.WantError(t, err, "another process")
	unlock()
	datatest.WriteFile(t, to, "a/in/the/way", nil)
	_, err = Unpack(context.Background(), c)
	datatest.WantError(t, err, "already exists")
	datatest.WantDirEntries(t, to, "a") // no b: the conflict is detected before anything is moved
}

// FuzzUnpack checks that no entry names or link targets make an archive write outside the folder.
func FuzzUnpack(f *testing.F) {
	f.Add("images/train/1.jpg", byte(tar.TypeReg), "", "images", byte(tar.TypeDir), "", "pixels")
	f.Add("../x", byte(tar.TypeReg), "", "/x", byte(tar.TypeReg), "", "pixels")
	f.Add("l", byte(tar.TypeSymlink), "..", "l/x", byte(tar.TypeReg), "", "pixels")
	f.Add("a", byte(tar.TypeReg), "", "a/b", byte(tar.TypeLink), "a", "")
	f.Fuzz(func(t *testing.T, name1 string, kind1 byte, link1, name2 string, kind2 byte, link2, content string) {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, h := range []*tar.Header{{Name: name1, Typeflag: kind1, Linkname: link1}, {Name: name2, Typeflag: kind2, Linkname: link2}} {
			if h.Typeflag == tar.TypeReg {
				h.Size = int64(len(content))
			}
			if w.WriteHeader(h) != nil {
				return // not representable in tar
			}
			if h.Size > 0 {
				io.WriteString(w, content)
			}
		}
		w.Close()
		parent := t.TempDir()
		datatest.WriteFile(t, parent, "in/.keep", nil)
		root, err := os.OpenRoot(filepath.Join(parent, "in"))
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		u := &unpacker{
			c: Config{MaxBytes: 1 << 20, MaxFiles: 50}, root: root, createdDirs: map[string]bool{".": true}, buf: make([]byte, 1<<10),
		}
		if err := u.unpackTar(context.Background(), &b); err != nil && !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		datatest.WantDirEntries(t, parent, "in")
		filepath.WalkDir(parent, func(p string, d os.DirEntry, err error) error {
			if err != nil || !d.IsDir() && !d.Type().IsRegular() {
				t.Errorf("%s is %v, %v", p, d, err)
			}
			return nil
		})
	})
}
