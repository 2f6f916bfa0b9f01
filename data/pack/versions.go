package pack

import (
	"cmp"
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

	groups := map[int32][]int32{}
	for _, ids := range versions {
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
