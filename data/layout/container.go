package layout

import (
	"context"
	"os"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/internal/plain"
)

// openContainers opens a dataset whose images are stored in containers, such as CIFAR batches or Parquet. It returns nil for any other.
func openContainers(ctx context.Context, path string, o Options) (*Root, error) {
	c, err := container.Open(ctx, path, container.Options{Unpacked: o.unpacked})
	if c == nil {
		return nil, err
	}
	r := &reading{dir: c.Dir, images: &listed{dir: c.Dir, of: make(map[data.Split][]data.Entry), origins: make(map[data.Split]string)}}
	if r.share, err = o.heldOut(); err != nil {
		return nil, err
	}
	for _, name := range c.Classes {
		r.classes = append(r.classes, plainName(name))
	}
	for split, files := range c.Origins {
		r.images.origins[split] = r.where(plain.Some(files, 2))
	}
	val, test := c.Entries[data.Val], c.Entries[data.Test]
	if val == nil && test != nil && !slices.ContainsFunc(test, func(e data.Entry) bool { return e.Label < 0 }) {
		val, test, r.images.testIsVal, r.images.origins[data.Val] = test, nil, true, r.images.origins[data.Test]
	}
	r.said.layout, r.said.notes = c.Summary, c.Notes
	r.settle(c.Entries[data.Train], val, test)
	c.Entries = nil // a second copy of a million entries is 24 MB
	return &Root{dir: strings.TrimSuffix(path, "/"), classes: r.classes, layout: r.images, said: r.said, containers: c}, nil
}

// Source is where an image is stored: in a file of its own, or in a container.
type Source struct {
	Path string // the file, or the container's path followed by the image's name

	in   *container.Dataset
	name string
}

// Source returns the source of an image that Entries names.
func (r *Root) Source(name string) Source { return Source{r.Path(name), r.containers, name} }

// Sources returns those of a split, or nil if it cannot be listed.
func (r *Root) Sources(split data.Split) []Source {
	entries, _ := r.Entries(split)
	var sources []Source
	for _, e := range entries {
		sources = append(sources, r.Source(e.Name))
	}
	return sources
}

// File is the file that contains the image.
func (s Source) File() string {
	if s.in != nil {
		return s.in.File(s.name)
	}
	return s.Path
}

// Append appends the image to b as the content of an image file; on an error it appends nothing. The error is ErrData if only this
// image is at fault.
func (s Source) Append(b []byte) ([]byte, error) {
	if s.in != nil {
		return s.in.Append(b, s.name)
	}
	return AppendImage(b, s.Path)
}

// Read returns the content of the image file. Errors of a missing file are those of package os.
func (s Source) Read() ([]byte, error) {
	if _, err := os.Stat(s.File()); err != nil {
		return nil, err
	}
	return s.Append(nil)
}

// Plain reports whether the images are known to be opaque, with 8 bits per channel.
func (r *Root) Plain() bool { return r.containers != nil && r.containers.Plain }
