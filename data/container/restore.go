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

// ShardContents lists the images of a compressed shard, which otherwise takes a pass over it.
type ShardContents struct {
	Members []string
	Bytes   int64 // of all images
}

// ListCompressedShards returns the contents for Restore, by file name.
func (d *Dataset) ListCompressedShards() map[string]*ShardContents {
	shards := map[string]*ShardContents{}
	for _, p := range d.ordered {
		if p.names == nil || p.streams == nil {
			continue
		}
		members := make([]string, p.count)
		for i := range members {
			members[i] = p.names.at(i)[len(p.name)+1:]
		}
		shards[p.name] = &ShardContents{Members: members, Bytes: p.streams[0].bytes}
	}
	return shards
}

func (d *Dataset) restoreShard(name string, saved *ShardContents) (*partition, error) {
	f, _, err := d.open(name)
	if err != nil {
		return nil, err
	}

	p := &partition{name: name, file: f.path, labels: labels{count: len(saved.Members)}}
	d.setShardStream(p, &stream{cache: &d.spools, count: p.count, bytes: saved.Bytes}, f)
	return p, p.setNames(func(i int) string { return saved.Members[i] })
}

// Restore returns a Dataset without labels and entries, for a caller that has saved those of an earlier
// Open. It indexes a file when the first of its images is read, unless loadShard returns its contents.
func (l *Listing) Restore(ctx context.Context, o Options, loadShard func(name string) *ShardContents) *Dataset {
	o.NoLabels = true
	o.Unlabeled = true
	d := &Dataset{Dir: l.found.dir, Options: o, partitions: map[string]*partition{}}
	d.spools.dir = d.Dir
	d.spools.maxBytes = o.SpoolBytes

	var mu sync.Mutex // reading modifies d
	for _, name := range l.found.files {
		d.partitions[name] = &partition{name: name, file: filepath.Join(d.Dir, name), index: sync.OnceValues(func() (*partition, error) {
			if saved := loadShard(name); saved != nil {
				return d.restoreShard(name, saved)
			}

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
