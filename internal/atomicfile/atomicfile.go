// Package atomicfile replaces files atomically and durably: readers see the old content or the new, also after a crash.
// The file is fsynced before the rename and its directory after it.
package atomicfile

import (
	"bufio"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"mp/internal/perm"
)

// TempPrefix is the prefix of temporary files, so that those left by a killed process can be found
// and removed.
const TempPrefix = ".writing-"

// Write replaces path with content. See New for mode.
func Write(path string, content []byte, mode os.FileMode) error {
	err := Replace(path, mode, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
	if err == nil {
		return nil
	}
	// The temporary file's random name would make every repeat of an error look new.
	if cause, ok := errors.AsType[syscall.Errno](err); ok {
		err = cause
	}
	return &fs.PathError{Op: "write", Path: path, Err: err}
}

// Replace replaces path with the output of fill. The writer is buffered.
func Replace(path string, mode os.FileMode, fill func(io.Writer) error) error {
	f, err := New(path, mode)
	if err != nil {
		return err
	}
	return f.Fill(fill)
}

// Fill commits f with the output of fill, or else removes it. The writer is buffered.
func (f *File) Fill(fill func(io.Writer) error) error {
	defer f.Cleanup()
	w := bufio.NewWriterSize(f, 1<<16)
	if err := fill(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return f.Commit()
}

// File is a temporary file that Commit renames to its final path.
type File struct {
	*os.File
	path string
}

// New creates a temporary file in the directory of path. mode is subject to the umask, but with perm.File, the
// permissions of a file at path are kept. The caller should defer Cleanup.
func New(path string, mode os.FileMode) (*File, error) {
	if mode == perm.File {
		return NewLike(path, path)
	}
	return create(path, mode)
}

// NewLike is New for an ordinary file that succeeds the one at replaced, if there is one; see perm.KeepAccess.
func NewLike(path, replaced string) (*File, error) {
	info, err := os.Lstat(replaced)
	if err != nil || !info.Mode().IsRegular() {
		return create(path, perm.File)
	}
	f, err := create(path, perm.PrivateFile)
	if err == nil {
		perm.KeepAccess(f.File, info)
	}
	return f, err
}

func create(path string, mode os.FileMode) (*File, error) {
	f, err := os.OpenFile(filepath.Join(filepath.Dir(path), TempPrefix+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return nil, err
	}
	return &File{f, path}, nil
}

// Commit syncs and closes the file, then renames it to its final path.
func (f *File) Commit() error {
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return Rename(f.Name(), f.path)
}

// Cleanup removes the file unless it was committed.
func (f *File) Cleanup() {
	f.Close()
	os.Remove(f.Name())
}

// Rename renames a file or directory and syncs the parent of the destination. The content must
// already be durable.
func Rename(from, to string) error { return Dir{hostFS{}, (*os.File).Sync}.Rename(from, to) }

// SyncDir fsyncs a directory, which makes its entries durable.
func SyncDir(dir string) error { return Dir{hostFS{}, (*os.File).Sync}.SyncDir(dir) }

// Dir provides Rename and SyncDir for paths within an os.Root.
type Dir struct {
	Root interface {
		Open(name string) (*os.File, error)
		Rename(from, to string) error
	}
	Sync func(*os.File) error // (*os.File).Sync, or a failing disk in tests
}

// hostFS is a Dir.Root for unrestricted paths.
type hostFS struct{}

func (hostFS) Open(name string) (*os.File, error) { return os.Open(name) }
func (hostFS) Rename(from, to string) error       { return os.Rename(from, to) }

// Rename is like the package's Rename, within d.
func (d Dir) Rename(from, to string) error {
	if err := d.Root.Rename(from, to); err != nil {
		return err
	}
	return d.SyncDir(filepath.Dir(filepath.Clean(to)))
}

// SyncDir is like the package's SyncDir, within d. It succeeds where fsync is impossible: in
// write-only directories, and on file systems that return EINVAL.
func (d Dir) SyncDir(dir string) error {
	f, err := d.Root.Open(dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err := d.Sync(f); !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil
}
