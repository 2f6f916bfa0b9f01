package archive

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/plain"
	"mp/internal/transfer"
)

// Config configures Unpack. The limits protect against decompression bombs; for comparison,
// MiniPlaces has about 130,000 files and less than 1 GB.
type Config struct {
	Archives []string                             // tar files, compressed or not, and zip files
	Dir      string                               // created if missing
	MaxBytes int64                                // limit on the total unpacked size; 0 means 16 GiB
	MaxFiles int                                  // limit on the number of files and folders; 0 means 4 million
	Links    bool                                 // accept links: hard links are created, symbolic links are skipped
	Skip     func(name string) bool               // archive members (files and folders) to skip; may be nil
	Check    func(c Config, staging string) error // validates the unpacked files before they move to Dir; may be nil
	Progress func(done, total int64)              // bytes of the archives read; may be nil

	IsInDataset bool   // for UnpackOnce: the archive is in the folder of a dataset
	onCreated   func() // called once Dir exists; may be nil
}

// Result counts the files that Unpack wrote.
type Result struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`

	skipped []string // names of the skipped members
	notes   []string // what the user must know about the names
}

// stagingName is the subfolder of Config.Dir that holds the files until all archives are unpacked.
const stagingName = ".unpack.part"

// Unpack unpacks archives into one folder. Files are staged in .unpack.part and moved into place
// only after every archive has been read without error. An error, or the next call, removes the
// staging folder. Existing folders are merged and existing files are replaced.
//
// It returns ErrData for an archive that exceeds the limits or contains absolute paths, paths
// outside the folder, devices or, unless c.Links is set, links.
func Unpack(ctx context.Context, c Config) (done Result, err error) {
	if c.MaxBytes <= 0 {
		c.MaxBytes = 16 << 30
	}
	if c.MaxFiles <= 0 {
		c.MaxFiles = 4_000_000
	}

	var total int64
	for _, a := range c.Archives {
		info, err := os.Stat(a)
		if err != nil {
			return Result{}, data.Errorf("unpack: %w", err)
		}
		if !info.Mode().IsRegular() {
			return Result{}, data.Errorf("unpack %s: this is not a file", a)
		}
		total += info.Size()
	}

	_, statErr := os.Stat(c.Dir)
	if err := os.MkdirAll(c.Dir, perm.Dir); err != nil {
		return Result{}, data.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer func() {
		if err != nil && statErr != nil {
			os.Remove(c.Dir) // succeeds only if it is empty
		}
	}()
	unlock, err := atomicfile.LockDir(c.Dir)
	if err != nil {
		return Result{}, err
	}
	defer unlock()
	if c.onCreated != nil {
		c.onCreated()
	}

	staging := filepath.Join(c.Dir, stagingName)
	if err := os.RemoveAll(staging); err != nil {
		return Result{}, fmt.Errorf("clear %s: %w", staging, err)
	}
	if err := os.Mkdir(staging, perm.Dir); err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer os.RemoveAll(staging)
	root, err := os.OpenRoot(staging)
	if err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer root.Close()

	u := &unpacker{c: c, root: root, total: total, createdDirs: map[string]bool{".": true}, buf: make([]byte, 256<<10)}
	for _, a := range c.Archives {
		if err := u.unpackArchive(ctx, a); err != nil {
			return Result{}, fmt.Errorf("unpack %s: %w", a, err)
		}
	}
	if u.result.Files == 0 {
		return Result{}, data.Errorf("unpack: the archives contain no files")
	}
	if len(u.repeated) > 0 {
		u.result.notes = []string{"of several members with one name, only the last is used: " + plain.Escape(plain.JoinTruncated(u.repeated, 3))}
	}

	if c.Check != nil {
		if err := c.Check(c, staging); err != nil {
			return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
		}
	}

	if err := atomicfile.SyncFS(staging); err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	for _, move := range []func(from, to string) error{checkMove, os.Rename} {
		if err := mergeDirs(staging, c.Dir, move); err != nil {
			return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
		}
	}
	return u.result, atomicfile.SyncDir(c.Dir)
}

// unpacker holds the state of one call of Unpack.
type unpacker struct {
	c           Config
	root        *os.Root // confines all paths to the staging folder, even through links
	createdDirs map[string]bool
	repeated    []string // files that replaced an earlier member
	result      Result   // the counts so far
	numDirs     int
	bytesRead   int64 // of the archive files
	total       int64 // size of all archives, in bytes
	buf         []byte
}

// countingReader reports progress in bytes of the archive files, whose total is known in advance.
type countingReader struct {
	f *os.File
	u *unpacker
}

func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.f.Read(b)
	r.u.bytesRead += int64(n)
	if r.u.c.Progress != nil {
		r.u.c.Progress(r.u.bytesRead, r.u.total)
	}
	return n, err
}

// unpackArchive unpacks one zip or tar file.
func (u *unpacker) unpackArchive(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return data.Errorf("%w", err)
	}
	defer f.Close()
	magic := make([]byte, len(zipMagic))
	_, _ = f.ReadAt(magic, 0) // unpackTar reports a short file
	if string(magic) == zipMagic || string(magic) == emptyZipMagic {
		return u.unpackZip(ctx, f)
	}
	return u.unpackTar(ctx, countingReader{f, u})
}

// unpackTar unpacks a tar stream, which may be compressed.
func (u *unpacker) unpackTar(ctx context.Context, r io.Reader) error {
	plain, end, err := Decompress(bufio.NewReaderSize(r, 256<<10))
	if err != nil {
		return readError(err)
	}
	defer end()

	t := tar.NewReader(plain)
	entries := 0
	for {
		h, err := t.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			if entries == 0 && !errors.Is(err, io.ErrUnexpectedEOF) {
				return data.Errorf("this is not a tar archive, compressed or not (%w); delete it and download it again", err)
			}
			return readError(err)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := u.unpackTarEntry(ctx, t, h); err != nil {
			return err
		}
		entries++
	}
	return discardTrailer(plain)
}

// discardTrailer reads the padding after the last entry, so that the gzip checksum is verified.
func discardTrailer(r io.Reader) error {
	const maxTrailer = 1 << 20
	n, err := io.Copy(io.Discard, io.LimitReader(r, maxTrailer+1))
	if err != nil {
		return readError(err)
	}
	if n > maxTrailer {
		return data.Errorf("more than %d bytes follow its last file", maxTrailer)
	}
	return nil
}

// readError converts an error from a truncated or corrupt archive to ErrData. File system errors
// are returned unchanged.
func readError(err error) error {
	if _, ok := errors.AsType[*fs.PathError](err); ok {
		return err
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return data.Errorf("the archive is truncated; delete it and download it again")
	}
	return data.Errorf("the archive is corrupt (%w); delete it and download it again", err)
}

// unpackTarEntry unpacks one entry of a tar archive.
func (u *unpacker) unpackTarEntry(ctx context.Context, t *tar.Reader, h *tar.Header) error {
	switch h.Typeflag {
	case tar.TypeXGlobalHeader:
		return nil
	case tar.TypeReg, tar.TypeDir:
		return u.extract(ctx, h.Name, h.Typeflag == tar.TypeDir, t)
	case tar.TypeLink, tar.TypeSymlink:
		if !u.c.Links {
			return data.Errorf("refused: %q is a link, which MiniPlaces archives do not contain; nothing was unpacked", h.Name)
		}
		if h.Typeflag == tar.TypeLink { // a hard link
			return u.createLink(h.Name, h.Linkname)
		}
		u.result.skipped = append(u.result.skipped, h.Name)
		return nil
	default:
		return data.Errorf("refused: %q is neither file nor folder (type %q); nothing was unpacked", h.Name, h.Typeflag)
	}
}

// extract validates a member's name and creates the folder or file.
func (u *unpacker) extract(ctx context.Context, rawName string, isDir bool, content io.Reader) error {
	name := path.Clean(rawName)
	if len(name) > unix.PathMax {
		return data.Errorf("refused: the path %.60q... exceeds the limit of %d bytes; nothing was unpacked", name, unix.PathMax)
	}
	if path.IsAbs(rawName) || !filepath.IsLocal(name) {
		return data.Errorf("refused: %q is outside the target folder; nothing was unpacked", rawName)
	}

	if u.skipMember(name) {
		return nil
	}
	if isDir {
		return u.mkdirAll(name)
	}
	if err := data.CheckName(name); err != nil {
		return data.Errorf("refused: %w; nothing was unpacked", err)
	}
	if err := u.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	return u.writeFile(ctx, content, name)
}

// skipMember reports whether a member is to be skipped, and records it if so.
func (u *unpacker) skipMember(name string) bool {
	if name == "." || u.c.Skip == nil || !u.c.Skip(name) {
		return false
	}
	u.result.skipped = append(u.result.skipped, name)
	return true
}

// createLink creates a hard link to a file that was unpacked earlier.
func (u *unpacker) createLink(rawName, target string) error {
	name := path.Clean(rawName)
	old := path.Clean(target)
	nameEscapes := path.IsAbs(rawName) || !filepath.IsLocal(name)
	targetEscapes := path.IsAbs(target) || !filepath.IsLocal(old)
	if nameEscapes || targetEscapes {
		return data.Errorf("refused: %q, a link to %q, is outside the target folder; nothing was unpacked", rawName, target)
	}

	if u.skipMember(name) {
		return nil
	}
	if err := u.mkdirAll(path.Dir(name)); err != nil {
		return err
	}

	u.result.Files++
	if u.numDirs+u.result.Files > u.c.MaxFiles {
		return u.tooManyFilesError()
	}
	if err := u.root.Link(old, name); err != nil && !errors.Is(err, fs.ErrExist) {
		return data.Errorf("refused: %q links to %q, which is not in the archive before it; nothing was unpacked", rawName, target)
	}
	return nil
}

// mkdirAll creates a folder and its parents, and counts them towards MaxFiles.
func (u *unpacker) mkdirAll(name string) error {
	if u.createdDirs[name] {
		return nil
	}
	if err := u.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	if err := checkFolderName(name); err != nil {
		return err
	}
	u.numDirs++
	if u.numDirs+u.result.Files > u.c.MaxFiles {
		return u.tooManyFilesError()
	}
	if err := u.root.Mkdir(name, perm.Dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return u.pathError(name, err)
	}
	u.createdDirs[name] = true
	return nil
}

// writeFile writes one file and enforces the limits.
func (u *unpacker) writeFile(ctx context.Context, content io.Reader, name string) error {
	u.result.Files++
	if u.numDirs+u.result.Files > u.c.MaxFiles {
		return u.tooManyFilesError()
	}

	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm.File)
	if errors.Is(err, fs.ErrExist) { // the last member wins, as in tar and unzip
		u.repeated = append(u.repeated, name)
		f, err = u.root.OpenFile(name, os.O_WRONLY|os.O_TRUNC, perm.File)
	}
	if err != nil {
		return u.pathError(name, err)
	}
	defer f.Close()

	for {
		n, err := content.Read(u.buf)
		u.result.Bytes += int64(n)
		if u.result.Bytes > u.c.MaxBytes {
			return data.Errorf("refused: it unpacks to more than %d bytes; if that is expected, raise --max-gb; nothing was unpacked",
				u.c.MaxBytes)
		}
		if _, err := f.Write(u.buf[:n]); err != nil {
			return err
		}
		if err == io.EOF {
			return f.Close()
		}
		if err != nil {
			return readError(err)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

func (u *unpacker) tooManyFilesError() error {
	return data.Errorf("refused: it contains more than %d files and folders; nothing was unpacked", u.c.MaxFiles)
}

// pathError converts an error caused by an invalid or conflicting name, such as a file in place of
// a folder, to ErrData.
func (u *unpacker) pathError(name string, err error) error {
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EISDIR) || errors.Is(err, unix.ENAMETOOLONG) {
		return data.Errorf("refused: %q: %w; nothing was unpacked", name, err)
	}
	return err
}

// mergeDirs moves the contents of from into to. Folders that exist in both are merged recursively.
func mergeDirs(from, to string, move func(from, to string) error) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		source := filepath.Join(from, e.Name())
		target := filepath.Join(to, e.Name())
		info, err := os.Lstat(target)
		switch {
		case err == nil && e.IsDir() && info.IsDir():
			err = mergeDirs(source, target, move)
		case err == nil && e.IsDir() != info.IsDir():
			err = data.Errorf("%s already exists; move or delete it", target)
		default:
			err = move(source, target)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkMove lets mergeDirs detect conflicts before anything is moved. A file may replace only a copy of itself,
// which may be incomplete.
func checkMove(from, to string) error {
	existing, err := os.Lstat(to)
	if err != nil {
		return nil // the move reports any other error than a missing file
	}
	if existing.Mode().IsRegular() {
		if isCopy, err := hasPrefix(from, to); isCopy || err != nil {
			return err
		}
	}
	return data.Errorf("%s already exists, and differs from the archive's file; move or delete it", to)
}

// hasPrefix reports whether the file at path starts with the content of the file prefix.
func hasPrefix(path, prefix string) (bool, error) {
	size, want, err := transfer.SumFile(context.Background(), prefix)
	if err != nil {
		return false, err
	}
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	_, got, err := transfer.Sum(context.Background(), io.LimitReader(f, int64(size)))
	return got == want, err
}
