package layout

import (
	"cmp"
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/internal/plain"
)

// openContainers opens a dataset whose images are stored in containers, such as CIFAR batches or Parquet. It returns nil for any other.
func openContainers(ctx context.Context, dir string, o Options) (*Root, error) {
	d, common, err := readDescription(filepath.Join(dir, DescriptionFile))
	train := d.primary()
	if err != nil || cmp.Or(o.Labels, common.labels, embedded) != embedded || train != nil && cmp.Or(train.labels, embedded) != embedded {
		return nil, nil // it describes image files, and their reader reports errors
	}
	if val := d.splits[data.Val]; val != nil && !filepath.IsLocal(val.images[0]) {
		o.ValData = cmp.Or(o.ValData, val.images[0])
	}
	column := cmp.Or(o.LabelColumn, strings.Join(cmp.Or(train, &common).labelColumn, ","))
	c, err := container.Open(ctx, dir, container.Options{Unpacked: o.unpacked, LabelColumn: column, Assign: func(file, name string) (data.Split, bool) {
		if strings.HasPrefix(inside(dir, file)+"/", o.ValData+"/") {
			return "", false
		}
		for _, s := range splitNames() {
			if from := d.splits[s]; from != nil && slices.ContainsFunc(from.images, func(pattern string) bool {
				return pattern == "." || isBelow(name, pattern) || isBelow(inside(dir, file), pattern)
			}) {
				return s, true
			}
		}
		return "", train == nil
	}})
	switch {
	case err != nil:
		return nil, labelsError{err}
	case c == nil:
		return nil, nil
	case o.ImageColumn+o.SplitColumn+o.GroupColumn != "" || cmp.Or(train, &common).splitColumn+cmp.Or(train, &common).groupColumn != "":
		return nil, labelsError{data.Errorf("open dataset %s: image, split and group columns are not supported for %s", dir, c.Summary)}
	}
	l := &listed{mounts: mounts{dir: c.Dir}, of: c.Entries, origins: map[data.Split]string{}}
	r := &Root{dir: strings.TrimSuffix(dir, "/"), layout: l, said: said{layout: c.Summary, notes: c.Notes}, containers: c}
	for _, name := range c.Classes {
		r.classes = append(r.classes, plainName(name))
	}
	described := description{splits: map[data.Split]*source{}}
	for split, files := range c.Origins {
		l.origins[split] = l.path(plain.Some(files, 2))
		described.splits[split] = &source{images: files, labels: embedded, labelColumn: strings.FieldsFunc(column, func(c rune) bool { return c == ',' })}
	}
	if len(d.classes) > 1 && len(d.classes) == len(r.classes) {
		r.classes, described.classes = d.classes, d.classes
	} else if file := slices.Concat(d.classes, []string{"classes.txt"})[0]; len(d.classes) < 2 && c.Unnamed && filepath.IsLocal(file) && isFile(filepath.Join(dir, file)) {
		if err := r.nameClasses(dir, file); err != nil {
			return nil, labelsError{err}
		}
		described.classes = []string{file}
	} else if d.classes != nil {
		return nil, labelsError{data.Errorf("open dataset %s: classes in %s must list %d names", dir, DescriptionFile, len(r.classes))}
	}
	if o.ValData != "" {
		delete(l.of, data.Val)
		delete(described.splits, data.Val)
	}
	if o.ValData != "" && o.ValData != none {
		described.splits[data.Val] = &source{images: []string{(&mounts{dir: dir}).path(o.ValData)}, labels: embedded}
		err = r.addValidation(ctx, fromHere(described.splits[data.Val].images[0]), Options{Choices: Choices{LabelColumn: column}, ValSplit: none, Progress: o.Progress})
	}
	if err != nil {
		return nil, labelsError{err}
	}
	share, _ := o.heldOut() // Open has checked it
	l.promoteTest(o)
	r.said.validation = l.holdOut(share, func(share float64) (_, _ []data.Entry) { return holdBack(l.of[data.Train], "", len(r.classes), share) })
	r.description = described.String()
	return r, nil
}

// nameClasses names the numeric labels of containers by a file.
func (r *Root) nameClasses(dir, file string) (err error) {
	t := &imageTable{name: file, file: filepath.Join(dir, file)}
	if filepath.Ext(file) == ".json" {
		t.delimiter = "json"
	}
	if t.text, _, err = readText(t.file, maxJSON); err != nil {
		return err
	}
	labels := []int{len(r.classes) - 1, len(r.classes) - 1} // the lowest and the highest
	for _, entries := range r.containers.Entries {
		for _, e := range entries {
			if e.Label >= 0 {
				labels[0] = min(labels[0], int(e.Label))
			}
		}
	}
	named, err := t.classNames(labels)
	if err != nil {
		return data.Errorf("read class names %s: %w", t.file, err)
	}
	for i := range r.classes {
		r.classes[i] = cmp.Or(plainName(named[i]), r.classes[i])
	}
	r.said.note("class names are from %s", file)
	return nil
}

// isBelow reports whether a pattern matches a path or one of its folders.
func isBelow(name, pattern string) bool {
	ok, _ := path.Match(pattern, name)
	return ok || name == pattern || strings.Contains(name, "/") && isBelow(name[:strings.LastIndexByte(name, '/')], pattern)
}

// otherPrefix starts the names of images that addValidation takes from another dataset.
const otherPrefix = "val-data/"

// addValidation validates on another dataset: on its validation split, or else on all of it.
func (r *Root) addValidation(ctx context.Context, dir string, o Options) (err error) {
	if r.validation, err = Open(ctx, dir, o); err != nil {
		return err
	}
	entries, err := r.validation.Entries(map[bool]data.Split{true: data.Val, false: data.Train}[r.validation.HasValidation()])
	l, classes := r.layout.(*listed), map[string]int32{}
	for i, name := range r.classes {
		classes[name] = int32(i)
	}
	for _, e := range entries {
		class, ok := classes[r.validation.classes[e.Label]]
		if !ok {
			return data.Errorf("open dataset %s: the validation class %s in %s has no training images", r.dir, r.validation.classes[e.Label], dir)
		}
		l.of[data.Val] = append(l.of[data.Val], data.Entry{Name: otherPrefix + e.Name, Label: class})
	}
	l.origins[data.Val] = dir
	return err
}

// Source is where an image is stored: in a file of its own, or in a container.
type Source struct {
	Path string // the file, or the container's path followed by the image's name

	in   *container.Dataset
	name string
}

// Source returns the source of an image that Entries names.
func (r *Root) Source(name string) Source {
	if other, ok := strings.CutPrefix(name, otherPrefix); ok && r.validation != nil {
		return r.validation.Source(other)
	}
	return Source{r.Path(name), r.containers, name}
}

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
func (r *Root) Plain() bool {
	return r.containers != nil && r.containers.Plain && (r.validation == nil || r.validation.Plain())
}
