package archive

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"mp/data"
	"mp/data/datatest"
)

// buildSeedArchives returns a zip file with every compression that Go writes, and a tar file in each compression.
func buildSeedArchives(f *testing.F) (archives [][]byte) {
	check := func(err error) {
		if err != nil {
			f.Fatal(err)
		}
	}
	const content = "pixels pixels pixels"
	var zipped, plain bytes.Buffer
	z, t := zip.NewWriter(&zipped), tar.NewWriter(&plain)
	z.RegisterCompressor(zipZstd, zstd.ZipCompressor())
	for i, name := range []string{"a/1.jpg", "caf\x82/2.jpg", `b\3.jpg`} {
		w, err := z.CreateHeader(&zip.FileHeader{Name: name, Method: []uint16{zip.Store, zip.Deflate, zipZstd}[i]})
		check(err)
		check(t.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Format: tar.FormatGNU}))
		_, err = io.WriteString(io.MultiWriter(w, t), content)
		check(err)
	}
	check(t.WriteHeader(&tar.Header{Name: "a/4.jpg", Typeflag: tar.TypeLink, Linkname: "a/1.jpg"}))
	check(errors.Join(z.Close(), t.Close()))
	for _, compress := range []func(io.Writer) (io.WriteCloser, error){
		func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil },
		func(w io.Writer) (io.WriteCloser, error) { return xz.WriterConfig{DictCap: 1 << 12}.NewWriter(w) },
		func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) },
	} {
		var b bytes.Buffer
		w, err := compress(&b)
		check(err)
		_, err = w.Write(plain.Bytes())
		check(errors.Join(err, w.Close()))
		archives = append(archives, b.Bytes())
	}
	return append(archives, zipped.Bytes(), plain.Bytes())
}

// Any file is ErrData, or unpacks into regular files within the folder and the limits.
func FuzzArchiveFile(f *testing.F) {
	for _, archive := range buildSeedArchives(f) {
		f.Add(archive)
	}
	f.Fuzz(func(t *testing.T, archive []byte) {
		dir := t.TempDir()
		datatest.WriteFile(t, dir, "archive", archive)
		datatest.WriteFile(t, dir, "in/.keep", nil)
		root, err := os.OpenRoot(filepath.Join(dir, "in"))
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		c := Config{MaxBytes: 1 << 16, MaxFiles: 20, Links: true}
		// Unpack itself would sync the file system for every input.
		u := &unpacker{c: c, root: root, createdDirs: map[string]bool{".": true}, buf: make([]byte, 1<<10)}
		err = u.unpackArchive(t.Context(), filepath.Join(dir, "archive"))
		if err != nil && !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
		if err == nil && (u.result.Bytes > c.MaxBytes || u.result.Files > c.MaxFiles) {
			t.Errorf("unpacked %+v, beyond the limits", u.result)
		}
		datatest.WantDirEntries(t, dir, "archive", "in")
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.IsDir() && !d.Type().IsRegular() {
				t.Errorf("%s is %v, %v", path, d, err)
			}
			return nil
		})
	})
}
