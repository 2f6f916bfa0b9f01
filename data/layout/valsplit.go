package layout

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
)

// This file has the automatic splits of the runs with reading.HashThreshold.

// splitByName holds out a fraction of each class for validation. The hash of an image's name
// decides its split, so adding images does not move others. The exception is a class that would get
// no training image, or no validation image although it has at least two: then the image whose hash
// is nearest to the threshold moves.
//
// prefix is removed from the names, so that an enclosing folder does not affect the result.
func splitByName(images []data.Entry, prefix string, classes int, fraction float64) (train, val []data.Entry) {
	limit := uint64(fraction * 0x1p64)
	type classStats struct {
		low, high         uint64 // smallest and largest hash
		lowest, highest   int32  // indices of those images
		total, heldImages int32
	}

	stats := make([]classStats, classes)
	isVal := make([]bool, len(images))

	for i, e := range images {
		h := naming.NameHash(strings.TrimPrefix(e.Name, prefix))
		c := &stats[e.Label]
		if c.total == 0 || h < c.low {
			c.low = h
			c.lowest = int32(i)
		}
		if c.total == 0 || h > c.high {
			c.high = h
			c.highest = int32(i)
		}
		c.total++
		if h < limit {
			isVal[i] = true
			c.heldImages++
		}
	}

	for _, c := range stats {
		switch {
		case c.total > 1 && c.heldImages == 0:
			isVal[c.lowest] = true
		case c.total > 0 && c.heldImages == c.total:
			isVal[c.highest] = false
		}
	}

	return partition(images, func(i int) bool { return isVal[i] })
}

// splitByGroup is like splitByName, but never divides a group of images, such as those of one
// patient. groups has the hash of each image's group, or 0 for an image that forms its own. A group
// moves to the other split only to give every class training images and, if possible, validation
// images. It overwrites the zeros in groups.
func splitByGroup(images []data.Entry, groups []uint64, classes int, fraction float64) (train, val []data.Entry) {
	members := map[uint64][]int32{} // the labels of each group's images
	for i, e := range images {
		groups[i] = cmp.Or(groups[i], naming.NameHash(e.Name))
		members[groups[i]] = append(members[groups[i]], e.Label)
	}

	trainCounts := make([]int, classes)
	hasVal := make([]bool, classes)
	for _, e := range images {
		trainCounts[e.Label]++
	}

	isVal := map[uint64]bool{}
	for _, g := range slices.Sorted(maps.Keys(members)) {
		labels := members[g]
		if g >= uint64(fraction*0x1p64) && !slices.ContainsFunc(labels, func(c int32) bool { return !hasVal[c] }) {
			continue
		}

		for _, c := range labels {
			trainCounts[c]--
		}
		isVal[g] = !slices.ContainsFunc(labels, func(c int32) bool { return trainCounts[c] == 0 })
		for _, c := range labels {
			hasVal[c] = hasVal[c] || isVal[g]
			if !isVal[g] {
				trainCounts[c]++
			}
		}
	}

	return partition(images, func(i int) bool { return isVal[groups[i]] })
}
