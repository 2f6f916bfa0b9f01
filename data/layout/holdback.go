package layout

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"mp/data"
	"mp/internal/splitmix"
)

// usualShare of each class is held out where a data set has no validation images.
const usualShare = .1

// holdBack parts images into those to train on and a share of each class for validation. An image's name alone decides, so that
// it stays where it is when others are added. Only where that would leave a class of two or more without validation or training
// images, the one whose name is nearest to the other side changes it.
// The names count from behind prefix, so that another folder around the classes changes nothing.
func holdBack(images []data.Entry, prefix string, classes int, share float64) (train, val []data.Entry) {
	limit := uint64(share * 0x1p64)
	type extreme struct {
		low, high         uint64 // smallest and largest hash
		lowest, highest   int32  // of which images
		total, heldImages int32
	}
	of := make([]extreme, classes)
	held := make([]bool, len(images))
	for i, e := range images {
		h := nameHash(strings.TrimPrefix(e.Name, prefix))
		c := &of[e.Label]
		if c.total == 0 || h < c.low {
			c.low, c.lowest = h, int32(i)
		}
		if c.total == 0 || h > c.high {
			c.high, c.highest = h, int32(i)
		}
		c.total++
		if h < limit {
			held[i] = true
			c.heldImages++
		}
	}
	n := 0
	for _, c := range of {
		switch {
		case c.total > 1 && c.heldImages == 0:
			held[c.lowest] = true
			c.heldImages++
		case c.total > 0 && c.heldImages == c.total:
			held[c.highest] = false
			c.heldImages--
		}
		n += int(c.heldImages)
	}
	train, val = make([]data.Entry, 0, len(images)-n), make([]data.Entry, 0, n)
	for i, e := range images {
		if held[i] {
			val = append(val, e)
		} else {
			train = append(train, e)
		}
	}
	return train, val
}

// Constants of FNV-1a.
const (
	fnvStart uint64 = 0xcbf29ce484222325
	fnvPrime uint64 = 0x100000001b3
)

// nameHash spreads names evenly over 64 bits: FNV-1a, whose upper bits hardly depend on the last characters, and a finaliser.
func nameHash(name string) uint64 {
	name = norm.NFC.String(name)
	h := fnvStart
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * fnvPrime
	}
	return splitmix.Mix(h)
}

// holdBackGroups is holdBack for images in groups, which are never divided. The hash of a group decides; an image without one is a group of
// its own. Groups change sides only so that every class has training images and, if possible, validation images.
func holdBackGroups(images []data.Entry, groups []uint64, classes int, share float64) (train, val []data.Entry) {
	members := map[uint64][]int32{} // the labels of each group's images
	for i, e := range images {
		groups[i] = cmp.Or(groups[i], nameHash(e.Name))
		members[groups[i]] = append(members[groups[i]], e.Label)
	}
	trained, validated := make([]int, classes), make([]bool, classes)
	for _, e := range images {
		trained[e.Label]++
	}
	held := map[uint64]bool{}
	for _, g := range slices.Sorted(maps.Keys(members)) {
		labels := members[g]
		if g >= uint64(share*0x1p64) && !slices.ContainsFunc(labels, func(c int32) bool { return !validated[c] }) {
			continue
		}
		for _, c := range labels {
			trained[c]--
		}
		held[g] = !slices.ContainsFunc(labels, func(c int32) bool { return trained[c] == 0 })
		for _, c := range labels {
			if validated[c] = validated[c] || held[g]; !held[g] {
				trained[c]++
			}
		}
	}
	for i, e := range images {
		if held[groups[i]] {
			val = append(val, e)
		} else {
			train = append(train, e)
		}
	}
	return train, val
}
