package faultcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"mp/internal/perm"
)

// ErrCannotMount is wrapped when this process is not permitted to mount file systems.
var ErrCannotMount = errors.New("mounting small file systems needs root (CAP_SYS_ADMIN)")

// smallDiskBytes is large enough for a few checkpoints of a small model.
const smallDiskBytes = 64 << 20

// mountSmallDisk mounts a tmpfs of smallDiskBytes on dir.
func (f *Cluster) mountSmallDisk(dir string) error {
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return err
	}
	if err := unix.Mount("mp-drill", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, fmt.Sprintf("size=%d", smallDiskBytes)); err != nil {
		return fmt.Errorf("mount %s: %w: %w", dir, err, ErrCannotMount)
	}
	f.Disks = append(f.Disks, dir)
	return nil
}

func (f *Cluster) unmountDisks() {
	for _, dir := range f.Disks {
		_ = unix.Unmount(dir, unix.MNT_DETACH)
	}
	f.Disks = nil
}

// FillDisk fills the first coordinator's small disk. Calling free releases the space.
func (f *Cluster) FillDisk() (free func() error, err error) {
	filler, err := os.Create(filepath.Join(f.Disks[0], "filler"))
	if err != nil {
		return nil, err
	}
	defer filler.Close()
	for chunk := make([]byte, 1<<16); len(chunk) > 0; {
		if _, err := filler.Write(chunk); errors.Is(err, syscall.ENOSPC) {
			chunk = chunk[:len(chunk)/2]
		} else if err != nil {
			return nil, err
		}
	}
	return func() error { return os.Remove(filler.Name()) }, nil
}

// CheckMount returns an error if this process cannot mount a small file system at dir.
func CheckMount(dir string) error {
	var probe Cluster
	defer probe.unmountDisks()
	return probe.mountSmallDisk(dir)
}
