package container

import (
	"context"
	"path/filepath"
	"sync"

	"mp/internal/badinput"
)

// Listing is the result of List.
type Listing struct{ found searchResult }

// List finds the containers that Open would read. It returns nil unless their format can be restored.
func List(path string) *Listing {
	found, err := findContainers(path, false)
	if err != nil || len(found.files) == 0 || !found.format.restorable {
		return nil
	}
	return &Listing{found}
}

// Files returns the folder that was searched, the names of all its files other than images, and the number of images.
func (l *Listing) Files() (dir string, names []string, looseImages int) {
	return l.found.root, l.found.all, l.found.looseImages
}

// Restore returns a Dataset without labels and entries, for a caller that has saved those of an earlier
// Open. It indexes a file when the first of its images is read.
func (l *Listing) Restore(ctx context.Context, imageColumn string) *Dataset {
	d := &Dataset{Dir: l.found.dir, Options: Options{ImageColumn: imageColumn, NoLabels: true, Unlabeled: true}, partitions: map[string]*partition{}}
	d.spools.dir = d.Dir
	var mu sync.Mutex // reading modifies d
	for _, name := range l.found.files {
		d.partitions[name] = &partition{name: name, file: filepath.Join(d.Dir, name), index: sync.OnceValues(func() (*partition, error) {
			mu.Lock()
			defer mu.Unlock()
			partitions, err := l.found.format.read(ctx, d, []string{name})
			if ctx.Err() != nil {
				return nil, ctx.Err()
			} else if err != nil {
				return nil, badinput.New(err.Error()) // not ErrData, which --skip-bad would skip
			}
			p := partitions[0]
			p.labels = labels{count: p.count}
			p.columns = nil
			return p, nil
		})}
	}
	return d
}

// Paths returns the files that Open has read.
func (d *Dataset) Paths() []string { return d.files.paths }
