package pack

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
)

// GroupVersions returns, for each image that is named as one of several versions of a photo, the IDs of all of them.
func (p *Pack) GroupVersions() map[int32][]int32 {
	type photo struct {
		stem  string
		label int // cat/1.jpg and dog/1.jpg are exported with the same stem
	}
	versions := map[photo][]int32{}
	for i := range p.Len() {
		if stem := naming.FindSourcePhoto(p.Name(i)); stem != "" {
			versions[photo{stem: stem, label: p.Label(i)}] = nil
		}
	}
	if len(versions) == 0 {
		return nil
	}

	for i := range p.Len() {
		stem := cmp.Or(naming.FindSourcePhoto(p.Name(i)), naming.Stem(p.Name(i))) // the photo itself may be there too
		key := photo{stem: stem, label: p.Label(i)}
		if ids, isExported := versions[key]; isExported {
			versions[key] = append(ids, int32(i))
		}
	}

	return indexGroups(maps.Values(versions))
}

// GroupRelated is like GroupVersions, but also joins identical images of a class, and those with the same value in groups,
// which is by name.
func (p *Pack) GroupRelated(groups map[string]uint64) map[int32][]int32 {
	parents := make([]int32, p.Len()) // a union-find forest
	for i := range parents {
		parents[i] = int32(i)
	}
	findRoot := func(i int32) int32 {
		for parents[i] != i {
			parents[i] = parents[parents[i]]
			i = parents[i]
		}
		return i
	}
	join := func(a, b int32) { parents[findRoot(a)] = findRoot(b) }

	for id, versions := range p.GroupVersions() {
		join(id, versions[0])
	}
	lastOfGroup := map[uint64]int32{}
	similar := map[[2]uint64][]int32{}
	for i := range p.Len() {
		id := int32(i)
		if group := groups[p.Name(i)]; group != 0 {
			if other, ok := lastOfGroup[group]; ok {
				join(id, other)
			}
			lastOfGroup[group] = id
		}

		key := [2]uint64{uint64(p.Label(i)), uint64(len(p.storedBytes(i)))}
		if p.Encoding() == Pixels { // all have one length
			p.limitResidentPages(i)
			key[1] = contentChecksum(p.storedBytes(i))
		}
		isCopy := func(other int32) bool { return bytes.Equal(p.storedBytes(i), p.storedBytes(int(other))) }
		if k := slices.IndexFunc(similar[key], isCopy); k >= 0 {
			join(id, similar[key][k])
		} else {
			similar[key] = append(similar[key], id)
		}
	}

	members := map[int32][]int32{}
	for i := range parents {
		members[findRoot(int32(i))] = append(members[findRoot(int32(i))], int32(i))
	}
	return indexGroups(maps.Values(members))
}

// indexGroups returns the group of each image that is not alone in it.
func indexGroups(all iter.Seq[[]int32]) map[int32][]int32 {
	groups := map[int32][]int32{}
	for ids := range all {
		for i := 0; i < len(ids) && len(ids) > 1; i++ {
			groups[ids[i]] = ids
		}
	}
	return groups
}

// HasTestNames reports whether the images are named as those of a test split, as in test/cat/1.png.
func (p *Pack) HasTestNames() bool {
	isTest := func(word string) bool {
		split, _ := data.ParseSplit(word)
		return split == data.Test
	}
	return p.Len() > 0 && slices.ContainsFunc(strings.FieldsFunc(path.Dir(p.Name(0)), isNameSeparator), isTest)
}

func isNameSeparator(r rune) bool { return strings.ContainsRune("/_-.", r) }
