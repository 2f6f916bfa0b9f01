package layout

import (
	"mp/data"
	"mp/data/container"
)

// List is the images of a split by index. Unlike a slice of entries, it need not store their names. Its
// functions are safe for concurrent use.
type List struct {
	Len    int
	Entry  func(i int) data.Entry
	Source func(i int) Source
}

// List returns the images that Entries returns. After an error the list is empty.
func (r *Root) List(split data.Split) (List, error) {
	if l, ok := r.layout.(*computedLayout); ok && split == data.Train {
		return l.train, nil
	}
	entries, err := r.Entries(split)
	return r.NewList(entries), err
}

// NewList returns the list of some entries of r.
func (r *Root) NewList(entries []data.Entry) List {
	return List{
		Len:    len(entries),
		Entry:  func(i int) data.Entry { return entries[i] },
		Source: func(i int) Source { return r.Source(entries[i].Name) },
	}
}

// PlanPass announces one pass over the images from first on, so that their streams need no temporary files.
func (l List) PlanPass(first int) {
	const minPlanned = 1 << 16 // Planning a few files at a time saves memory.

	var sources []Source
	for i := first; i < l.Len; i++ {
		s := l.Source(i)
		if s.isInArray() || !s.IsStreamed() { // an array is one stream
			break
		}
		if len(sources) >= minPlanned && s.File() != sources[len(sources)-1].File() {
			PlanReads(sources, container.OnePass)
			sources = sources[:0]
		}
		sources = append(sources, s)
	}
	PlanReads(sources, container.OnePass)
}

// computedLayout is a training split whose entries are computed on demand. It is for packing, which
// finds the images through List.
type computedLayout struct {
	dir        string
	train      List
	opaque8Bit bool
}

func (l *computedLayout) splits() []data.Split { return []data.Split{data.Train} }

func (l *computedLayout) origin(data.Split) string { return l.dir }

func (l *computedLayout) Path(name string) string { return l.dir + "/" + name }

func (l *computedLayout) entries(split data.Split) ([]data.Entry, error) {
	if split != data.Train {
		return nil, data.Errorf("open dataset %s: it has no %s images", l.dir, split)
	}

	entries := make([]data.Entry, l.train.Len)
	for i := range entries {
		entries[i] = l.train.Entry(i)
	}
	return entries, nil
}
