package packs

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/badinput"
	"mp/internal/transfer"
)

// Cache is a folder of packs that came from others: a folder for each set of images, named by what they are.
type Cache struct {
	Dir   string
	Limit int64 // bytes of all packs together; 0: as many as the disk has
}

// Entry is one set of images in a cache. It is in use while a worker of this machine has it open or downloads it.
type Entry = transfer.Cached

// ErrTooLarge is wrapped where images do not fit into a cache.
var ErrTooLarge = badinput.New("too large for the cache")

var errNeverFits = fmt.Errorf("%w", ErrTooLarge) // whatever is evicted

// lockName is a file in each set's folder, which its users lock together. It contains the set's size, which a download has not reached yet.
const lockName = "in-use"

// List returns the sets, the one that was used last first.
func (c *Cache) List() ([]Entry, error) {
	folders, err := os.ReadDir(c.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list packs: %w", err)
	}
	var out []Entry
	for _, f := range folders {
		lock, err := os.Stat(filepath.Join(c.Dir, f.Name(), lockName))
		if err != nil {
			continue // not one of ours
		}
		e := Entry{Name: f.Name(), Used: lock.ModTime(), InUse: c.inUse(f.Name())}
		files, err := os.ReadDir(filepath.Join(c.Dir, f.Name()))
		if err != nil {
			return nil, fmt.Errorf("list packs: %w", err)
		}
		for _, file := range files {
			if info, err := file.Info(); err == nil && file.Name() != lockName {
				e.Bytes += info.Size()
			}
		}
		out = append(out, e)
	}
	slices.SortFunc(out, func(a, b Entry) int { return cmp.Or(b.Used.Compare(a.Used), strings.Compare(a.Name, b.Name)) })
	return out, nil
}

func (c *Cache) inUse(name string) bool {
	free, err := c.lock(name, unix.LOCK_EX)
	if err == nil {
		free()
	}
	return err != nil
}

// lock takes a set's lock, together with others (LOCK_SH) or alone (LOCK_EX).
func (c *Cache) lock(name string, how int) (free func(), err error) {
	f, err := os.OpenFile(filepath.Join(c.Dir, name, lockName), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, fmt.Errorf("lock packs: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock packs %s: %w", name, err)
	}
	return func() {
		unix.Flock(int(f.Fd()), unix.LOCK_UN) // at once: a process that is being started may have the file, too
		f.Close()
	}, nil
}

// Remove deletes a set that nobody uses.
func (c *Cache) Remove(name string) error {
	if name != filepath.Base(name) || name == "." || name == ".." {
		return fmt.Errorf("%w: %q is not the name of a cached dataset", data.ErrData, name)
	}
	if _, err := os.Stat(filepath.Join(c.Dir, name, lockName)); err != nil {
		return fmt.Errorf("%w: no cached dataset %s in %s", data.ErrData, name, c.Dir)
	}
	free, err := c.lock(name, unix.LOCK_EX)
	if err != nil {
		return fmt.Errorf("%w: packs %s are in use", data.ErrData, name)
	}
	defer free()
	if err := os.RemoveAll(filepath.Join(c.Dir, name)); err != nil {
		return fmt.Errorf("remove packs: %w", err)
	}
	return nil
}

// nameOfSet is the name of the folder of some packs.
func nameOfSet(h Hashes) string {
	var parts []string
	for _, split := range Splits {
		if hash := h[split]; len(hash) >= 6 {
			parts = append(parts, hex.EncodeToString(hash[:6]))
		}
	}
	return strings.Join(parts, "-")
}

// reserve makes room for a set by evicting the least recently used ones, and returns its folder. release must follow.
func (c *Cache) reserve(name string, size int64) (folder string, release func(), err error) {
	folder = filepath.Join(c.Dir, name)
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return "", nil, fmt.Errorf("create the dataset cache: %w; choose another folder with --cache", err)
	}
	if dir, err := os.Open(c.Dir); err == nil { // workers of a machine reserve one at a time, where the file system can lock a folder
		defer dir.Close()
		_ = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
		defer unix.Flock(int(dir.Fd()), unix.LOCK_UN)
	}
	if err := c.shrink(name, size); err != nil {
		return "", nil, err
	}
	if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(filepath.Join(folder, lockName), fmt.Append(nil, size), 0o644)); err != nil {
		return "", nil, fmt.Errorf("write to the dataset cache: %w; choose another folder with --cache", err)
	}
	release, err = c.use(name)
	return folder, release, err
}

// fit is reserve for a set in use whose size was not known in advance.
func (c *Cache) fit(name string) error {
	all, err := c.List()
	if i := slices.IndexFunc(all, func(e Entry) bool { return e.Name == name }); i >= 0 {
		var release func()
		if _, release, err = c.reserve(name, all[i].Bytes+1); err == nil { // nothing is evicted unless a byte is missing
			release()
		}
	}
	return err
}

// use keeps a set from being removed until release.
func (c *Cache) use(name string) (release func(), err error) {
	release, err = c.lock(name, unix.LOCK_SH)
	for try := 0; errors.Is(err, unix.EWOULDBLOCK) && try < 10; try++ { // List locks it for an instant
		time.Sleep(10 * time.Millisecond)
		release, err = c.lock(name, unix.LOCK_SH)
	}
	if err == nil {
		_ = os.Chtimes(filepath.Join(c.Dir, name, lockName), time.Time{}, time.Now()) // only the order of eviction depends on it
	}
	return release, err
}

// shrink removes other sets until one of this size fits.
func (c *Cache) shrink(name string, size int64) error {
	if _, short := transfer.Evict(c.Dir, nil, size, c.Limit); c.Limit > 0 && size > c.Limit {
		return fmt.Errorf("%w: %s", errNeverFits, short)
	}
	all, err := c.List()
	if err != nil {
		return err
	}
	need := size
	for i, e := range all {
		if e.Name == name {
			all[i].InUse, need = true, need-e.Bytes
		} else if e.InUse {
			text, _ := os.ReadFile(filepath.Join(c.Dir, e.Name, lockName)) // empty in the caches of released versions
			reserved, _ := strconv.ParseInt(string(text), 10, 64)
			need += max(0, reserved-e.Bytes)
		}
	}
	victims, short := transfer.Evict(c.Dir, all, need, c.Limit)
	if short != "" {
		return fmt.Errorf("%w: %s", ErrTooLarge, short)
	}
	for _, e := range victims {
		if err := c.Remove(e.Name); err != nil {
			return err
		}
	}
	return nil
}
