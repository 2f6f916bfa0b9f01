package container

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// textList stores many short strings in one allocation, with four further bytes for each.
type textList struct {
	text string
	ends []uint32
}

func newTextList(count int, textOf func(i int) string) (textList, error) {
	var b strings.Builder
	ends := make([]uint32, count)
	for i := range ends {
		b.WriteString(textOf(i))
		if b.Len() > math.MaxUint32 {
			return textList{}, fmt.Errorf("the names or a field of its first %d images exceed the limit of 4 GiB", i+1)
		}
		ends[i] = uint32(b.Len())
	}
	return textList{text: strings.Clone(b.String()), ends: ends}, nil // without the spare capacity
}

func (l textList) at(i int) string {
	if i == 0 {
		return l.text[:l.ends[0]]
	}
	return l.text[l.ends[i-1]:l.ends[i]]
}

// nameIndex has the entry names of a partition's images. The entries share its memory.
type nameIndex struct {
	textList
	sorted []int32 // indices by name
}

// setNames names the images of p after the members of its file.
func (p *partition) setNames(member func(i int) string) error {
	names, err := newTextList(p.count, func(i int) string { return p.name + "/" + member(i) })
	if err != nil {
		return err
	}

	sorted := make([]int32, p.count)
	for i := range sorted {
		sorted[i] = int32(i)
	}
	slices.SortFunc(sorted, func(a, b int32) int { return strings.Compare(names.at(int(a)), names.at(int(b))) })
	for k := 1; k < len(sorted); k++ {
		if i := int(sorted[k]); names.at(i) == names.at(int(sorted[k-1])) {
			return fmt.Errorf("it contains %s twice", member(i))
		}
	}

	p.names = &nameIndex{textList: names, sorted: sorted}
	return nil
}

// find returns the index of the image with an entry name.
func (x *nameIndex) find(name string) (i int, found bool) {
	at, found := slices.BinarySearchFunc(x.sorted, name, func(i int32, name string) int { return strings.Compare(x.at(int(i)), name) })
	if !found {
		return 0, false
	}
	return int(x.sorted[at]), true
}

// byteRanges are the positions of a partition's images in an uncompressed file.
type byteRanges struct {
	file    *pooledFile
	offsets []int64
	sizes   []int32 // at most maxImageBytes
}

func (r byteRanges) read(b []byte, i int) ([]byte, error) {
	return appendAt(b, r.file, r.offsets[i], int64(r.sizes[i]))
}
