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
)

// Config says what Unpack unpacks. Its limits are there for archives made to fill a disk; all of MiniPlaces is
// some 130,000 files and less than 1 GB.
type Config struct {
	Archives []string                             // tar files, compressed or not, and zip files
	Dir      string                               // made when missing
	MaxBytes int64                                // most bytes of all files together; 0 means 16 GiB
	MaxFiles int                                  // most files and folders together; 0 means 4 million
	Links    bool                                 // accept links: hard links are created, symbolic links are skipped
	Skip     func(name string) bool               // members to skip; may be nil
	Check    func(c Config, staging string) error // may refuse the unpacked files before they move to Dir; may be nil
	Progress func(done, total int64)              // bytes of the archives read; may be nil
}

// Result is what Unpack did.
type Result struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`

	skipped []string // names of members
}

// stagingName is the folder in Config.Dir where files wait until all archives are unpacked.
const stagingName = ".unpack.part"

// Unpack unpacks archives into one folder. Nothing appears in it before every archive has been read to its end without
// fault: files wait in a folder .unpack.part, which an error removes and the next call clears. Archives may add to
// folders that are there; files of the same name are replaced. An archive with absolute paths, paths that lead out of
// the folder, links, devices, or more than the limits is refused with ErrData.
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
	_, missing := os.Stat(c.Dir)
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return Result{}, data.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer func() {
		if err != nil && missing != nil {
			os.Remove(c.Dir) // goes only if nothing else is in it
		}
	}()
	unlock, err := atomicfile.LockDir(c.Dir)
	if err != nil {
		return Result{}, err
	}
	defer unlock()

	staging := filepath.Join(c.Dir, stagingName)
	if err := os.RemoveAll(staging); err != nil {
		return Result{}, fmt.Errorf("clear %s: %w", staging, err)
	}
	if err := os.Mkdir(staging, 0o755); err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer os.RemoveAll(staging)
	into, err := os.OpenRoot(staging)
	if err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	defer into.Close()
	u := &unpacking{c: c, into: into, total: total, made: map[string]bool{".": true}, buf: make([]byte, 256<<10)}
	for _, a := range c.Archives {
		if err := u.archive(ctx, a); err != nil {
			return Result{}, fmt.Errorf("unpack %s: %w", a, err)
		}
	}
	if u.done.Files == 0 {
		return Result{}, data.Errorf("unpack: the archives contain no files")
	}
	if c.Check != nil {
		if err := c.Check(c, staging); err != nil {
			return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
		}
	}
	if err := atomicfile.SyncFS(staging); err != nil {
		return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
	}
	for _, move := range []func(from, to string) error{lookOnly, os.Rename} {
		if err := merge(staging, c.Dir, move); err != nil {
			return Result{}, fmt.Errorf("unpack into %s: %w", c.Dir, err)
		}
	}
	return u.done, atomicfile.SyncDir(c.Dir)
}

// unpacking is the work of one call.
type unpacking struct {
	c       Config
	into    *os.Root // keeps every path inside, also against links
	made    map[string]bool
	done    Result
	folders int
	read    int64 // bytes of archives
	total   int64
	buf     []byte
}

// countingReader reports how much of the archives has been read: the bytes as they lie on disk, whose total is known.
type countingReader struct {
	f *os.File
	u *unpacking
}

func (r countingReader) Read(b []byte) (int, error) {
	n, err := r.f.Read(b)
	r.u.read += int64(n)
	if r.u.c.Progress != nil {
		r.u.c.Progress(r.u.read, r.u.total)
	}
	return n, err
}

// archive unpacks one file.
func (u *unpacking) archive(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return data.Errorf("%w", err)
	}
	defer f.Close()
	if magic := make([]byte, len(zipMagic)); hasMagic(f, magic, zipMagic) || hasMagic(f, magic, emptyZipMagic) {
		return u.zip(ctx, f)
	}
	return u.stream(ctx, countingReader{f, u})
}

// stream unpacks what one file holds.
func (u *unpacking) stream(ctx context.Context, r io.Reader) error {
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
		if err := u.entry(ctx, t, h); err != nil {
			return err
		}
		entries++
	}
	return drain(plain)
}

// drain reads what follows the last entry, so that the checksum of a gzip archive is seen: padding, of a block or so.
func drain(r io.Reader) error {
	const most = 1 << 20
	n, err := io.Copy(io.Discard, io.LimitReader(r, most+1))
	if err != nil {
		return readError(err)
	}
	if n > most {
		return data.Errorf("more than %d bytes follow its last file", most)
	}
	return nil
}

// readError explains an archive that ends early or is damaged; other errors are the disk's.
func readError(err error) error {
	var pathError *fs.PathError
	if errors.As(err, &pathError) {
		return err
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return data.Errorf("the archive is truncated; delete it and download it again")
	}
	return data.Errorf("the archive is corrupt (%w); delete it and download it again", err)
}

// entry unpacks one entry of an archive.
func (u *unpacking) entry(ctx context.Context, t *tar.Reader, h *tar.Header) error {
	switch h.Typeflag {
	case tar.TypeXGlobalHeader:
		return nil
	case tar.TypeReg, tar.TypeDir:
	case tar.TypeLink: // tar stores a file so that has two names on the disk
		if u.c.Links {
			return u.link(h.Name, h.Linkname)
		}
		return data.Errorf("refused: %q is a link, which MiniPlaces archives do not contain; nothing was unpacked", h.Name)
	case tar.TypeSymlink:
		if u.c.Links {
			u.done.skipped = append(u.done.skipped, h.Name)
			return nil
		}
		return data.Errorf("refused: %q is a link, which MiniPlaces archives do not contain; nothing was unpacked", h.Name)
	default:
		return data.Errorf("refused: %q is neither file nor folder (type %q); nothing was unpacked", h.Name, h.Typeflag)
	}
	return u.place(ctx, h.Name, h.Typeflag == tar.TypeDir, t)
}

// place makes the folder, or the file with what from holds, that an archive calls so.
func (u *unpacking) place(ctx context.Context, called string, folder bool, from io.Reader) error {
	name := path.Clean(called)
	if len(name) > unix.PathMax {
		return data.Errorf("refused: the path %.60q... exceeds the limit of %d bytes; nothing was unpacked", name, unix.PathMax)
	}
	if path.IsAbs(called) || !filepath.IsLocal(name) {
		return data.Errorf("refused: %q is outside the target folder; nothing was unpacked", called)
	}
	if u.skip(name) {
		return nil
	}
	if folder {
		return u.folder(name)
	}
	if err := data.CheckName(name); err != nil {
		return data.Errorf("refused: %w; nothing was unpacked", err)
	}
	if err := u.folder(path.Dir(name)); err != nil {
		return err
	}
	return u.file(ctx, from, name)
}

// skip reports whether a member is to be skipped, and records it if so.
func (u *unpacking) skip(name string) bool {
	if name == "." || u.c.Skip == nil || !u.c.Skip(name) {
		return false
	}
	u.done.skipped = append(u.done.skipped, name)
	return true
}

// link gives a file that is unpacked already a second name.
func (u *unpacking) link(called, target string) error {
	name, old := path.Clean(called), path.Clean(target)
	if path.IsAbs(called) || !filepath.IsLocal(name) || path.IsAbs(target) || !filepath.IsLocal(old) {
		return data.Errorf("refused: %q, a link to %q, is outside the target folder; nothing was unpacked", called, target)
	}
	if u.skip(name) {
		return nil
	}
	if err := u.folder(path.Dir(name)); err != nil {
		return err
	}
	if u.done.Files++; u.folders+u.done.Files > u.c.MaxFiles {
		return u.tooMany()
	}
	if err := u.into.Link(old, name); err != nil && !errors.Is(err, fs.ErrExist) {
		return data.Errorf("refused: %q links to %q, which is not in the archive before it; nothing was unpacked", called, target)
	}
	return nil
}

// folder makes a folder and those above it.
func (u *unpacking) folder(name string) error {
	if u.made[name] {
		return nil
	}
	if err := u.folder(path.Dir(name)); err != nil {
		return err
	}
	if u.folders++; u.folders+u.done.Files > u.c.MaxFiles {
		return u.tooMany()
	}
	if err := u.into.Mkdir(name, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return u.pathError(name, err)
	}
	u.made[name] = true
	return nil
}

// file writes one file.
func (u *unpacking) file(ctx context.Context, from io.Reader, name string) error {
	if u.done.Files++; u.folders+u.done.Files > u.c.MaxFiles {
		return u.tooMany()
	}
	f, err := u.into.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return u.pathError(name, err)
	}
	defer f.Close()
	for {
		n, err := from.Read(u.buf)
		if u.done.Bytes += int64(n); u.done.Bytes > u.c.MaxBytes {
			return data.Errorf("refused: it unpacks to more than %d bytes; if that is expected, raise --max-gb; nothing was unpacked", u.c.MaxBytes)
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

func (u *unpacking) tooMany() error {
	return data.Errorf("refused: it contains more than %d files and folders; nothing was unpacked", u.c.MaxFiles)
}

// pathError explains names that contradict each other, such as a file where a folder belongs.
func (u *unpacking) pathError(name string, err error) error {
	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EISDIR) || errors.Is(err, unix.ENAMETOOLONG) {
		return data.Errorf("refused: %q: %w; nothing was unpacked", name, err)
	}
	return err
}

// merge moves what from holds into to: whole folders where to has none of that name, else what they hold.
func merge(from, to string, move func(from, to string) error) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		info, err := os.Lstat(target)
		switch {
		case err == nil && e.IsDir() && info.IsDir():
			err = merge(source, target, move)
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

// lookOnly lets merge find what is in the way before anything moves.
func lookOnly(string, string) error { return nil }
