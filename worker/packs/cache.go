package packs

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/badinput"
	"mp/internal/owned"
	"mp/internal/perm"
	"mp/internal/transfer"
)

// Cache is a directory of packs that were downloaded or built on this machine. Each dataset has a
// subdirectory, its entry, that is named after its hashes.
type Cache struct {
	Dir   string
	Limit int64 // total size of all packs in bytes; 0 means no limit other than the disk
}

// Entry is one dataset in a cache. It is in use while a worker on this machine has it open or is
// downloading it.
type Entry = transfer.CacheEntry

// Unused is the name that selects everything that is not in use for removal.
const Unused = "unused"

// ErrTooLarge is wrapped by errors about a dataset that does not fit in the cache.
var ErrTooLarge = badinput.New("too large for the cache")

var errNeverFits = fmt.Errorf("%w", ErrTooLarge) // the dataset exceeds the limit even if everything else is evicted

// lockName is the lock file in each entry. Users of the entry hold a shared lock on it. It contains
// the entry's final size, so that space is reserved for a download in progress.
const lockName = "in-use"

// List returns the entries, most recently used first.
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
		if err != nil || !entryPattern.MatchString(f.Name()) || !f.IsDir() {
			continue // not a cache entry
		}
		e := Entry{Name: f.Name(), Used: lock.ModTime(), InUse: c.isInUse(f.Name())}
		files, err := os.ReadDir(filepath.Join(c.Dir, f.Name()))
		if err != nil {
			return nil, fmt.Errorf("list packs: %w", err)
		}
		unfinished, _ := os.ReadDir(filepath.Join(c.Dir, f.Name(), packingFolder))
		for _, file := range append(files, unfinished...) {
			if info, err := file.Info(); err == nil && file.Name() != lockName {
				e.Bytes += info.Size()
			}
		}
		out = append(out, e)
	}
	slices.SortFunc(out, func(a, b Entry) int { return cmp.Or(b.Used.Compare(a.Used), strings.Compare(a.Name, b.Name)) })
	return out, nil
}

func (c *Cache) isInUse(name string) bool {
	unlock, err := c.lock(name, unix.LOCK_EX)
	if err == nil {
		unlock()
	}
	return err != nil
}

// lock takes an entry's lock without blocking. mode is LOCK_SH or LOCK_EX.
func (c *Cache) lock(name string, mode int) (unlock func(), err error) {
	f, err := os.OpenFile(filepath.Join(c.Dir, name, lockName), os.O_RDWR|os.O_CREATE, perm.File)
	if err != nil {
		return nil, fmt.Errorf("lock packs: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), mode|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock packs %s: %w", name, err)
	}
	return func() {
		unix.Flock(int(f.Fd()), unix.LOCK_UN) // unlock explicitly: a forked child may still share the descriptor
		f.Close()
	}, nil
}

// Remove deletes an entry, except for a user's files in it. It fails if the entry is in use.
func (c *Cache) Remove(name string) error {
	if name != filepath.Base(name) || name == "." || name == ".." {
		return fmt.Errorf("%w: %q is not the name of a cached dataset", data.ErrData, name)
	}
	if _, err := os.Stat(filepath.Join(c.Dir, name, lockName)); err != nil || !entryPattern.MatchString(name) {
		return fmt.Errorf("%w: no cached dataset %s in %s", data.ErrData, name, c.Dir)
	}
	unlock, err := c.lock(name, unix.LOCK_EX)
	if err != nil {
		return fmt.Errorf("%w: packs %s are in use", data.ErrData, name)
	}
	defer unlock()
	files := owned.Match(lockName, packingFolder+"/**", `[a-z]+(-\d+)?\.pack(\.made)?(\.part(\..+)?)?/**`, `\.writing-.*`) // a pack may be a link
	if err := files.Remove(filepath.Join(c.Dir, name), lockName); err != nil {
		return fmt.Errorf("remove packs: %w", err)
	}
	c.pruneReceipts()
	return nil
}

// removeInterruptedPacking frees the segments that a Source has left in an entry, unless it is still packing.
func (c *Cache) removeInterruptedPacking(name string) {
	if unlock, err := atomicfile.LockDir(filepath.Join(c.Dir, name)); err == nil {
		defer unlock()
		os.RemoveAll(filepath.Join(c.Dir, name, packingFolder))
	}
}

// entryPattern matches the results of entryName.
var entryPattern = regexp.MustCompile(`^[0-9a-f]{12}(-[0-9a-f]{12})*$`)

// entryName returns the name of the cache entry for the given packs.
func entryName(h Hashes) string {
	var parts []string
	for _, split := range Splits {
		if hash := h[split]; len(hash) >= 6 {
			parts = append(parts, hex.EncodeToString(hash[:6]))
		}
	}
	return strings.Join(parts, "-")
}

// chooseEntry is entryName, with a suffix if another user of the cache has that entry.
func (c *Cache) chooseEntry(h Hashes) string {
	name := entryName(h)
	if name == "" {
		return ""
	}
	return filepath.Base(perm.AvoidForeign(filepath.Join(c.Dir, name)))
}

// Protect makes the entries private that an earlier release has written. c.Dir may have other uses, so it is left alone.
func (c *Cache) Protect() {
	entries, _ := c.List() // a later use reports the error
	for _, e := range entries {
		perm.Protect(filepath.Join(c.Dir, e.Name))
	}
	perm.Protect(filepath.Join(c.Dir, verifiedFolder))
}

// reserve creates an entry of the given size, evicting the least recently used entries if
// necessary, and returns its directory. The entry is pinned (protected from eviction) until release
// is called.
func (c *Cache) reserve(name string, size int64) (folder string, release func(), err error) {
	folder = filepath.Join(c.Dir, name)
	if err := os.MkdirAll(c.Dir, perm.Dir); err != nil {
		return "", nil, fmt.Errorf("create the dataset cache: %w; choose another folder with --cache", err)
	}
	// Serialize reservations across the workers of a machine, if the file system can lock
	// directories.
	if dir, err := os.Open(c.Dir); err == nil {
		defer dir.Close()
		_ = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
		defer unix.Flock(int(dir.Fd()), unix.LOCK_UN)
	}
	if err := c.evictFor(name, size); err != nil {
		return "", nil, err
	}
	lockPath := filepath.Join(folder, lockName)
	if err := errors.Join(os.MkdirAll(folder, perm.PrivateDir), os.WriteFile(lockPath, fmt.Append(nil, size), perm.File)); err != nil {
		return "", nil, fmt.Errorf("write to the dataset cache: %w; choose another folder with --cache", err)
	}
	release, err = c.pin(name)
	return folder, release, err
}

// enforceLimit evicts other entries after a pinned entry of initially unknown size has been filled.
func (c *Cache) enforceLimit(name string) error {
	all, err := c.List()
	if i := slices.IndexFunc(all, func(e Entry) bool { return e.Name == name }); i >= 0 {
		var release func()
		if _, release, err = c.reserve(name, all[i].Bytes+1); err == nil { // +1, because Evict does nothing unless more space is needed
			release()
		}
	}
	return err
}

// pin protects an entry from eviction until release is called, and marks it as recently used.
func (c *Cache) pin(name string) (release func(), err error) {
	release, err = c.lock(name, unix.LOCK_SH)
	for try := 0; errors.Is(err, unix.EWOULDBLOCK) && try < 10; try++ { // List briefly holds the exclusive lock
		time.Sleep(10 * time.Millisecond)
		release, err = c.lock(name, unix.LOCK_SH)
	}
	if err == nil {
		_ = os.Chtimes(filepath.Join(c.Dir, name, lockName), time.Time{}, time.Now()) // affects only the eviction order
	}
	return release, err
}

// evictFor removes other entries until the named entry fits with the given size.
func (c *Cache) evictFor(name string, size int64) error {
	if c.Limit > 0 && size > c.Limit {
		_, shortage := transfer.Evict(c.Dir, nil, size, c.Limit)
		return fmt.Errorf("%w: %s", errNeverFits, shortage)
	}
	all, err := c.List()
	if err != nil {
		return err
	}
	neededBytes := size
	for i, e := range all {
		if e.Name == name {
			all[i].InUse = true
			neededBytes -= e.Bytes
		} else if e.InUse {
			text, _ := os.ReadFile(filepath.Join(c.Dir, e.Name, lockName)) // empty if an older release wrote it
			reserved, _ := strconv.ParseInt(string(text), 10, 64)
			neededBytes += max(0, reserved-e.Bytes)
		}
	}
	victims, shortage := transfer.Evict(c.Dir, all, neededBytes, c.Limit)
	if shortage != "" {
		return fmt.Errorf("%w: %s", ErrTooLarge, shortage)
	}
	for _, e := range victims {
		if err := c.Remove(e.Name); err != nil {
			return err
		}
	}
	return nil
}
