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
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/badinput"
)

// Cache is a folder of packs that came from others: a folder for each set of images, named by what they are.
type Cache struct {
	Dir   string
	Limit int64 // bytes of all packs together; 0: as many as the disk has
}

// Entry is one set of images in a cache.
type Entry struct {
	Name  string    `json:"name"`
	Bytes int64     `json:"bytes"`
	Used  time.Time `json:"used"`
	InUse bool      `json:"in_use"` // by a worker of this machine
}

// ErrTooLarge is wrapped where images do not fit into a cache.
var ErrTooLarge = badinput.New("too large for the cache")

// lockName is a file in each set's folder, which its users lock together.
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
			if info, err := file.Info(); err == nil {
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

// reserve makes room for a set, removing those that were not used for the longest time where the limit asks for it, and returns its folder. release
// must follow.
func (c *Cache) reserve(o offer) (folder string, release func(), err error) {
	name := hex.EncodeToString(o.files[data.Train].Sha256[:6]) + "-" + hex.EncodeToString(o.files[data.Val].Sha256[:6])
	folder = filepath.Join(c.Dir, name)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return "", nil, fmt.Errorf("create the dataset cache: %w; choose another folder with --cache", err)
	}
	if release, err = c.Use(name); err != nil {
		return "", nil, err
	}
	var need int64
	for _, f := range o.files {
		need += int64(f.Size)
	}
	if err := c.shrink(name, need); err != nil {
		release()
		return "", nil, err
	}
	return folder, release, nil
}

// Use keeps a set from being removed until release.
func (c *Cache) Use(name string) (release func(), err error) {
	if release, err = c.lock(name, unix.LOCK_SH); err != nil {
		return nil, err
	}
	now := time.Now()
	if err := os.Chtimes(filepath.Join(c.Dir, name, lockName), now, now); err != nil {
		release()
		return nil, fmt.Errorf("use packs: %w", err)
	}
	return release, nil
}

// shrink removes sets until need bytes of one fit.
func (c *Cache) shrink(name string, need int64) error {
	if c.Limit == 0 {
		return nil
	}
	if need > c.Limit {
		return fmt.Errorf("%w: these images take %.1f GB and --cache-size is %.1f GB", ErrTooLarge, float64(need)/1e9, float64(c.Limit)/1e9)
	}
	all, err := c.List()
	if err != nil {
		return err
	}
	sum := need
	for _, e := range all {
		if e.Name != name {
			sum += e.Bytes
		}
	}
	for _, e := range slices.Backward(all) {
		if sum <= c.Limit {
			return nil
		}
		if e.Name == name || e.InUse {
			continue
		}
		if err := c.Remove(e.Name); err != nil {
			return err
		}
		sum -= e.Bytes
	}
	if sum > c.Limit {
		return fmt.Errorf("%w: workers on this machine are using %.1f GB of other datasets, and --cache-size is %.1f GB", ErrTooLarge, float64(sum-need)/1e9, float64(c.Limit)/1e9)
	}
	return nil
}
