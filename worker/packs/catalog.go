package packs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"time"

	"mp/data"
)

// Backoff between searches for a dataset that was not found.
const (
	minSearchBackoff = 30 * time.Second
	maxSearchBackoff = 10 * time.Minute
	backoffPerFolder = time.Second // minimum backoff per folder, which limits the request rate for large buckets
)

// FolderStore is an object store that supports non-recursive listing.
type FolderStore interface {
	Store
	// ListFolder returns the names of the folders directly in dir, and a map from each object's
	// name to a version that changes with its content.
	ListFolder(ctx context.Context, dir string) (folders []string, objects map[string]string, err error)
}

// Catalog finds datasets by hash in any folder of an object store. `mp data push` uploads each with
// an index, an object that lists its packs' hashes and pieces. It is not safe for concurrent use.
type Catalog struct {
	Store FolderStore
	Name  string // for errors

	indexes         map[string]listedIndex   // by folder; a complete search removes deleted ones
	lastSearch      time.Time                // when the last unsuccessful search ended
	lastFolderCount int                      // number of folders that it listed
	err             error                    // why it was incomplete, or nil
	misses          map[string]searchBackoff // by entryName, which is derived from a dataset's hashes
}

// listedIndex caches one version of an index object.
type listedIndex struct {
	version string
	listed  time.Time // when this version was last seen in a listing
	stored  *Stored   // the dataset that it describes; nil if the index is invalid, such as another program's file
	invalid error
}

// searchBackoff is the backoff state of a dataset that was not found.
type searchBackoff struct {
	delay       time.Duration
	lastRequest time.Time
}

// find returns the uploaded dataset with the given hashes. After a miss, it does not search again
// until the backoff has passed. If the dataset is not found, the error wraps errNoSource.
func (c *Catalog) find(ctx context.Context, want Hashes) (*Stored, error) {
	if c.misses == nil {
		c.indexes = map[string]listedIndex{}
		c.misses = map[string]searchBackoff{}
	}
	maps.DeleteFunc(c.misses, func(_ string, m searchBackoff) bool { return time.Since(m.lastRequest) > maxSearchBackoff })
	name := entryName(want)
	m, missed := c.misses[name]
	known := c.cachedIndex(want) // from an earlier search, perhaps for another dataset
	if time.Since(known.listed) < minSearchBackoff {
		return known.stored, nil
	}
	due := time.Since(c.lastSearch) >= max(m.delay, time.Duration(c.lastFolderCount)*backoffPerFolder)
	seenBefore := c.err == nil && known.stored != nil
	if !missed || due || seenBefore {
		found, folders, err := c.search(ctx, want)
		if found != nil || ctx.Err() != nil {
			delete(c.misses, name)
			return found, ctx.Err()
		}
		c.lastSearch = time.Now()
		c.lastFolderCount = folders
		c.err = err
		m.delay = min(max(2*m.delay, minSearchBackoff), maxSearchBackoff)
	}
	m.lastRequest = time.Now()
	c.misses[name] = m
	return nil, c.notFoundError()
}

// cachedIndex returns the cached index of a dataset, or the zero value.
func (c *Catalog) cachedIndex(want Hashes) listedIndex {
	for _, x := range c.indexes {
		if x.matches(want) {
			return x
		}
	}
	return listedIndex{}
}

// matches reports whether the index lists all the wanted packs.
func (x listedIndex) matches(want Hashes) bool {
	for split, hash := range want {
		if x.stored == nil || !bytes.Equal(x.stored.index.Packs[split].SHA256, hash) {
			return false
		}
	}
	return true
}

// notFoundError explains why the last search failed. It wraps errNoSource.
func (c *Catalog) notFoundError() error {
	if c.err != nil {
		return fmt.Errorf("%w, and %s cannot be read: %w", errNoSource, c.Name, c.err)
	}
	skipped := ""
	for _, x := range c.indexes {
		if x.invalid != nil {
			skipped = max(skipped, " ("+x.invalid.Error()+")")
		}
	}
	return fmt.Errorf("%w, and it is not in %s%s, where `mp data push` with the job's packing options uploads it",
		errNoSource, c.Name, skipped)
}

// search walks the object store breadth first until it finds the dataset, and returns it or nil,
// and the number of folders listed. It skips piece folders, and reads only indexes that have
// changed.
func (c *Catalog) search(ctx context.Context, want Hashes) (found *Stored, listed int, failure error) {
	seen := map[string]bool{}
	for queue := []string{"."}; len(queue) > 0; listed++ {
		dir := queue[0]
		queue = queue[1:]
		folders, objects, err := c.Store.ListFolder(ctx, dir)
		if err != nil {
			return nil, listed, err
		}
		for _, name := range folders {
			if name != piecesFolder {
				queue = append(queue, path.Join(dir, name))
			}
		}
		version, ok := objects[indexKey]
		if !ok {
			continue
		}
		if err := c.readIndex(ctx, dir, version); err != nil {
			failure = err
			continue
		}
		seen[dir] = true
		if c.indexes[dir].matches(want) {
			return c.indexes[dir].stored, listed, nil
		}
	}
	maps.DeleteFunc(c.indexes, func(dir string, _ listedIndex) bool { return !seen[dir] })
	return nil, listed, failure
}

// readIndex updates the cached index of dir, unless that has the given version. An invalid index is
// cached too, and is not an error.
func (c *Catalog) readIndex(ctx context.Context, dir, version string) error {
	x := c.indexes[dir]
	if version == "" || version != x.version {
		stored, err := openStored(ctx, c.Store, dir)
		x = listedIndex{version: version, stored: stored}
		if errors.Is(err, data.ErrData) {
			x.invalid = fmt.Errorf("skipped %s: %w", path.Join(dir, indexKey), err)
		} else if err != nil {
			return err
		}
	}
	x.listed = time.Now()
	c.indexes[dir] = x
	return nil
}
