package layout

import (
	"strconv"
	"strings"

	"mp/data"
)

// ImageStore is a file of opaque 8-bit images that is not a dataset, such as a pack.
type ImageStore interface {
	// Append appends an image to b as an image file. It must be safe for concurrent use.
	Append(b []byte, name string) ([]byte, error)
}

// PoolPart is one source of a pool. Either Root or Store has its images.
type PoolPart struct {
	Path     string
	Root     *Root
	Store    ImageStore
	Entries  []data.Entry
	ClassMap []int // the pool's class for each of its own
}

// pooledLayout is the layout of a pool.
type pooledLayout struct {
	listedLayout
	parts []PoolPart
}

// Pool returns a dataset whose training images are those of parts, in order. Their names start with
// the number of their part: 1/, 2/ and so on.
func Pool(classes []string, parts []PoolPart) *Root {
	var paths []string
	total := 0
	for _, p := range parts {
		paths, total = append(paths, p.Path), total+len(p.Entries)
	}
	entries := make([]data.Entry, 0, total)
	for i, p := range parts {
		prefix := strconv.Itoa(i+1) + "/"
		for _, e := range p.Entries {
			if e.Name = prefix + e.Name; e.Label >= 0 {
				e.Label = int32(p.ClassMap[e.Label])
			}
			entries = append(entries, e)
		}
	}
	l := &pooledLayout{listedLayout{bySplit: map[data.Split][]data.Entry{data.Train: entries}}, parts}
	return &Root{dir: strings.Join(paths, " and "), classes: classes, layout: l}
}

func (l *pooledLayout) source(name string) Source {
	number, name, _ := strings.Cut(name, "/")
	n, _ := strconv.Atoi(number)
	if n < 1 || n > len(l.parts) {
		return Source{}
	}
	p := l.parts[n-1]
	if p.Root != nil {
		return p.Root.Source(name)
	}
	return Source{Path: p.Path, name: name, store: p.Store}
}

func (l *pooledLayout) Path(name string) string { return l.source(name).Path }
