package container

import (
	"cmp"
	"image"
	"slices"
	"sort"
	"strconv"

	"mp/data"
)

// The sample that replaces the entries of Rows has their start, and the first images of each class.
const (
	sampledRows     = 10_000
	sampledPerClass = 32
)

// Rows is the training images of arrays. It stores only their labels.
type Rows struct {
	partitions []*partition
	starts     []int     // index of each partition's first image
	labels     [][]int32 // by partition
	count      int
	perClass   map[int32]int
}

// canListAsRows reports whether partitions are arrays that have nothing but images and labels.
func (d *Dataset) canListAsRows(partitions []*partition) bool {
	hasColumns := slices.ContainsFunc(partitions, func(p *partition) bool { return len(p.columns) > 0 })
	hasTraining := slices.ContainsFunc(partitions, func(p *partition) bool { return cmp.Or(p.split, data.Train) == data.Train })
	return d.PrefersRows && d.Size != image.Point{} && hasTraining && !hasColumns
}

// allocateEntries prepares d for addEntries.
func (d *Dataset) allocateEntries(partitions []*partition) {
	if d.canListAsRows(partitions) {
		d.Rows = &Rows{perClass: map[int32]int{}}
		return
	}

	counts := map[data.Split]int{}
	for _, p := range partitions {
		counts[cmp.Or(p.split, data.Train)] += p.count
	}
	for split, count := range counts {
		d.Entries[split] = make([]data.Entry, 0, count)
	}
}

// startPartition makes add append to p. It takes over the array of p's labels.
func (r *Rows) startPartition(p *partition) {
	r.partitions = append(r.partitions, p)
	r.starts = append(r.starts, r.count)
	r.labels = append(r.labels, p.numbers[:0])
}

// add appends an image, and reports whether it belongs to the sample.
func (r *Rows) add(label int32) (isSampled bool) {
	last := len(r.labels) - 1
	r.labels[last] = append(r.labels[last], label)
	r.count++
	r.perClass[label]++
	return r.count <= sampledRows || r.perClass[label] <= sampledPerClass
}

// Len returns the number of images.
func (r *Rows) Len() int { return r.count }

// Entry returns image i.
func (r *Rows) Entry(i int) data.Entry {
	n := sort.SearchInts(r.starts, i+1) - 1
	row := i - r.starts[n]
	return data.Entry{Name: r.partitions[n].nameImage(row), Label: r.labels[n][row]}
}

func (p *partition) nameImage(i int) string {
	if p.names != nil {
		return p.names.at(i)
	}
	return p.name + "/" + strconv.Itoa(i)
}
