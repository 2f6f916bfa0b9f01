package layout

import (
	"context"
	"hash/fnv"
	"os"

	"mp/data"
	"mp/data/container"
)

// maxComparedRows limits the search for copies in containers, which must be read completely.
const maxComparedRows = 200_000

// findCopies returns, by name, a hash of the content of each image that has a copy in its class. It reads only the files whose
// size is not unique in their class.
func findCopies(ctx context.Context, root *Root, images []data.Entry) (map[string]uint64, error) {
	if root.containers != nil && len(images) > maxComparedRows {
		return nil, nil
	}

	images, _, err := keepRepeated(ctx, images, func(name string) uint64 {
		if root.containers != nil {
			return 1
		}
		info, err := os.Stat(root.Path(name))
		if err != nil { // packing reports it
			return 0
		}
		return uint64(info.Size())
	})
	if err != nil {
		return nil, err
	}

	sources := make([]Source, len(images))
	for i, e := range images {
		sources[i] = root.Source(e.Name)
	}
	PlanReads(sources, container.OnePass)
	_, copies, err := keepRepeated(ctx, images, func(name string) uint64 {
		file, err := root.Source(name).Append(nil)
		if err != nil {
			return 0
		}
		h := fnv.New64a()
		h.Write(file)
		return h.Sum64()
	})
	return copies, err
}

// keepRepeated returns the images whose key occurs several times in their class, and their keys. The key 0 is unknown.
func keepRepeated(ctx context.Context, images []data.Entry, keyOf func(name string) uint64) (kept []data.Entry, keys map[string]uint64, err error) {
	type labeledKey struct {
		key   uint64
		label int32
	}
	all := make([]labeledKey, len(images))
	err = data.Parallel(ctx, len(images), func(i int) { all[i] = labeledKey{key: keyOf(images[i].Name), label: images[i].Label} })

	counts := map[labeledKey]int{}
	for _, k := range all {
		counts[k]++
	}
	keys = map[string]uint64{}
	for i, k := range all {
		if k.key != 0 && counts[k] > 1 {
			kept = append(kept, images[i])
			keys[images[i].Name] = k.key
		}
	}
	return kept, keys, err
}

// Groups returns the group of each training image that --group-column assigns to one, by name.
func (r *Root) Groups() map[string]uint64 { return r.groups }

// nameGroups returns the groups of images by their names. groups may be nil.
func nameGroups(images []data.Entry, groups []uint64) map[string]uint64 {
	byName := make(map[string]uint64, len(groups))
	for i, group := range groups {
		if group != 0 {
			byName[images[i].Name] = group
		}
	}
	return byName
}
