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

// Pauses between the searches for a dataset that has not been pushed.
const (
	firstSearchPause = 30 * time.Second
	lastSearchPause  = 10 * time.Minute
	pausePerFolder   = time.Second // the least, which bounds the rate of requests to a bucket with many folders
)

// FolderStore is a Store that lists one folder at a time.
type FolderStore interface {
	Store
	// ListFolder returns the names of the folders and objects directly in dir. The value of an object changes with its content.
	ListFolder(ctx context.Context, dir string) (folders []string, objects map[string]string, err error)
}

// Catalog finds the datasets that were pushed anywhere in a store by their hashes. It is for one goroutine at a time.
type Catalog struct {
	Store FolderStore
	Name  string // for errors

	indexes  map[string]listedIndex // by folder; a complete search drops those that are gone
	searched time.Time              // when the last search without a match ended
	folders  int                    // that it listed
	err      error                  // why it was incomplete
	misses   map[string]miss        // by nameOfSet
}

// listedIndex is what one version of an index object contains.
type listedIndex struct {
	version string
	listed  time.Time // when that was last seen
	stored  *Stored   // nil if it is invalid: it may be another program's file
	invalid error
}

// miss is the back-off of one dataset.
type miss struct {
	pause time.Duration
	asked time.Time
}

// find searches the store, unless a recent search has not found the dataset. The error wraps errNoSource.
func (c *Catalog) find(ctx context.Context, want Hashes) (*Stored, error) {
	if c.misses == nil {
		c.indexes, c.misses = map[string]listedIndex{}, map[string]miss{}
	}
	maps.DeleteFunc(c.misses, func(_ string, m miss) bool { return time.Since(m.asked) > lastSearchPause })
	name := nameOfSet(want)
	m, missed := c.misses[name]
	known := c.indexOf(want) // from an earlier search, perhaps for another dataset
	if time.Since(known.listed) < firstSearchPause {
		return known.stored, nil
	}
	due := time.Since(c.searched) >= max(m.pause, time.Duration(c.folders)*pausePerFolder)
	if !missed || due || c.err == nil && known.stored != nil {
		found, folders, err := c.search(ctx, want)
		if found != nil || ctx.Err() != nil {
			delete(c.misses, name)
			return found, ctx.Err()
		}
		c.searched, c.folders, c.err = time.Now(), folders, err
		m.pause = min(max(2*m.pause, firstSearchPause), lastSearchPause)
	}
	m.asked = time.Now()
	c.misses[name] = m
	return nil, c.notFound()
}

// indexOf returns the known index of a dataset; zero if there is none.
func (c *Catalog) indexOf(want Hashes) listedIndex {
	for _, x := range c.indexes {
		if x.has(want) {
			return x
		}
	}
	return listedIndex{}
}

func (x listedIndex) has(want Hashes) bool {
	for split, hash := range want {
		if x.stored == nil || !bytes.Equal(x.stored.index.Packs[split].SHA256, hash) {
			return false
		}
	}
	return true
}

func (c *Catalog) notFound() error {
	if c.err != nil {
		return fmt.Errorf("%w, and %s cannot be read: %w", errNoSource, c.Name, c.err)
	}
	skipped := ""
	for _, x := range c.indexes {
		if x.invalid != nil {
			skipped = max(skipped, " ("+x.invalid.Error()+")")
		}
	}
	return fmt.Errorf("%w, and it is not in %s%s, where `mp data push` with the job's packing options uploads it", errNoSource, c.Name, skipped)
}

// search lists the store breadth first until it finds the dataset. It does not list pieces, and reads only indexes that have changed.
func (c *Catalog) search(ctx context.Context, want Hashes) (found *Stored, listed int, failure error) {
	seen := map[string]bool{}
	for queue := []string{"."}; len(queue) > 0; queue, listed = queue[1:], listed+1 {
		dir := queue[0]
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
		} else if seen[dir] = true; c.indexes[dir].has(want) {
			return c.indexes[dir].stored, listed, nil
		}
	}
	maps.DeleteFunc(c.indexes, func(dir string, _ listedIndex) bool { return !seen[dir] })
	return nil, listed, failure
}

func (c *Catalog) readIndex(ctx context.Context, dir, version string) error {
	x := c.indexes[dir]
	if version == "" || version != x.version {
		stored, err := openStored(ctx, c.Store, dir)
		if x = (listedIndex{version: version, stored: stored}); errors.Is(err, data.ErrData) {
			x.invalid = fmt.Errorf("skipped %s: %w", path.Join(dir, indexKey), err)
		} else if err != nil {
			return err
		}
	}
	x.listed = time.Now()
	c.indexes[dir] = x
	return nil
}
