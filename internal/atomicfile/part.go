package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"mp/internal/badinput"
)

// ErrBusy is returned by OpenPart and LockDir while another process has the lock.
var ErrBusy = errors.New("another process is writing it")

// ErrPath marks a location that cannot be written to, however often that is tried.
var ErrPath = badinput.New("cannot write")

// OpenPart opens PATH.part, the file that becomes path once it is complete, and locks it against other processes. Its
// name is fixed so that what a killed process left behind is found and written over, or resumed.
func OpenPart(path string) (*os.File, error) {
	part := path + ".part"
	for {
		f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o644)
		if err != nil {
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EROFS) {
				return nil, fmt.Errorf("%w %s: %w", ErrPath, path, err)
			}
			return nil, fmt.Errorf("create %s: %w", path, err)
		}
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
			defer f.Close()
			if errors.Is(err, unix.EWOULDBLOCK) {
				return nil, fmt.Errorf("write %s: %w", path, ErrBusy)
			}
			return nil, fmt.Errorf("write %s: lock it: %w", path, err)
		}
		// The previous lock holder may have renamed the file to its final name between our open and our lock.
		mine, err1 := f.Stat()
		there, err2 := os.Stat(part)
		if err1 == nil && err2 == nil && os.SameFile(mine, there) {
			return f, nil
		}
		CloseLocked(f)
	}
}

// CloseLocked gives up the lock of a file at once, and closes it. Closing alone would leave the lock to any process that another goroutine is
// starting, which has our files until it runs its own program.
func CloseLocked(f *os.File) error {
	unix.Flock(int(f.Fd()), unix.LOCK_UN)
	return f.Close()
}

// CommitPart makes f, opened by OpenPart, durable under its final name and closes it.
func CommitPart(f *os.File, path string) error {
	err := f.Sync()
	if err == nil {
		err = Rename(f.Name(), path) // under the lock, so that no other process resumes it
	}
	if err = errors.Join(err, CloseLocked(f)); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// DropPart removes f, opened by OpenPart, after a failure.
func DropPart(f *os.File) {
	os.Remove(f.Name())
	CloseLocked(f)
}

// LockDir keeps other writers out of dir until release is called.
func LockDir(dir string) (release func(), err error) {
	d, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", ErrPath, dir, err)
	}
	if err := unix.Flock(int(d.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		d.Close()
		return nil, fmt.Errorf("lock %s: %w", dir, ErrBusy)
	}
	return func() { CloseLocked(d) }, nil
}

// SyncFS makes everything on the file system of dir durable in one call: a sync for each of 130,000 files would take
// longer than unpacking them.
func SyncFS(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return unix.Syncfs(int(d.Fd()))
}
