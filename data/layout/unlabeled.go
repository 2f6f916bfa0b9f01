package layout

import (
	"context"
	"slices"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/filetree"
)

// ListUnlabeled lists the images in containers without reading labels: the test images, or else all. The Root has no
// splits or classes, and serves only to read those images. It is nil if there are no containers.
func ListUnlabeled(ctx context.Context, path, imageColumn string) (root *Root, entries []data.Entry, split data.Split, err error) {
	c, err := container.Open(ctx, path, container.Options{ImageColumn: imageColumn, NoLabels: true, Unlabeled: true})
	if c == nil {
		return nil, nil, "", err
	}
	root = &Root{dir: c.Dir, containers: c, layout: &listedLayout{Mounts: filetree.Mounts{Dir: c.Dir}}}
	if test := c.Entries[data.Test]; len(test) > 0 {
		return root, test, data.Test, nil
	}
	return root, slices.Concat(c.Entries[data.Train], c.Entries[data.Val]), data.All, nil
}
