package layout

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data"
	"mp/data/container"
	"mp/data/imagenet"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// This file opens each part of ImageNet as a dataset of its own, and joins them.

// errOtherClasses is returned by openSeparately for parts whose classes are not known to be ImageNet's.
var errOtherClasses = errors.New("the classes are not ImageNet's")

var imageNet1kName = regexp.MustCompile(`(?i)imagenet[-_]?1k`)

// openSeparately opens the parts without regard to the other files at their path.
func (p *imageNetParts) openSeparately(ctx context.Context, o reading.Options) (root *Root, err error) {
	o.IsRecorded = true  // as for any known dataset, findings are no questions
	o.IndexFolders = nil // an index covers a whole folder
	switch {
	case p.val.Form == 0:
		root, err = openPart(ctx, p.train, o)
	case p.train.Form == 0:
		root, err = openPart(ctx, p.val, o)
	default:
		root, err = p.openBoth(ctx, o)
	}
	if err != nil {
		return nil, err
	}

	if root.ImageNetIndices() == nil {
		return nil, errOtherClasses
	}
	if len(root.classes) == 1 && p.train.Form != 0 && !o.IsForEvaluation() {
		return nil, data.Errorf("open dataset %s: it has only the class %s; training needs at least two", plain.Escape(p.path), root.classes[0])
	}

	root.dir = p.path
	root.description = "# The parts of ImageNet are found by their names, and need no description.\n"
	for _, c := range p.copies {
		root.summary.AddSkipped("another copy of the %s images, such as %s", c.Split, filetree.RelativePath(p.path, filepath.Join(c.Dir, c.Files[0])))
	}
	return root, nil
}

func openPart(ctx context.Context, p container.Part, o reading.Options) (*Root, error) {
	switch p.Form {
	case container.ClassFolders:
		o.Labels = reading.ByFolders
		return openFolder(ctx, p.Dir, o)
	case container.FlatFolder:
		root, err := openFlatFolder(p)
		if err != nil {
			return nil, reading.LabelsError{Err: data.Errorf("open dataset %s: %w", plain.Escape(p.Dir), err)}
		}
		return root, nil
	}

	root, err := openContainers(ctx, p.Dir, &p, o)
	if root == nil && err == nil { // a dataset.yaml in its folder describes other images
		return nil, errOtherClasses
	}
	return root, err
}

// openFlatFolder opens the unpacked validation archive.
func openFlatFolder(p container.Part) (*Root, error) {
	labels, err := container.ReadImageNetLabels(p.Dir)
	if err != nil {
		return nil, err
	}

	ids := make([]string, len(p.Files))
	for i, name := range p.Files {
		if ids[i], err = labels.FindClass(name); err != nil {
			return nil, err
		}
	}

	classes := slices.Compact(slices.Sorted(slices.Values(ids)))
	entries := make([]data.Entry, len(ids))
	for i, name := range p.Files {
		label, _ := slices.BinarySearch(classes, ids[i])
		entries[i] = data.Entry{Name: name, Label: int32(label)}
	}

	l := &listedLayout{
		Mounts:  filetree.Mounts{Dir: p.Dir},
		bySplit: map[data.Split][]data.Entry{data.Val: entries},
		origins: map[data.Split]string{data.Val: p.Dir},
	}
	summary := dataset.Summary{Layout: "ImageNet's validation images, labels in " + labels.Source}
	return &Root{dir: p.Dir, classes: classes, layout: l, summary: summary}, nil
}

// openBoth returns the dataset of the training and the validation part. Its classes are WordNet IDs.
func (p *imageNetParts) openBoth(ctx context.Context, o reading.Options) (*Root, error) {
	o.ValSplit = reading.None
	o.PrefersTest = true
	o.Legacy = reading.LabelsFromZero
	val, err := openPart(ctx, p.val, o)
	if err != nil {
		return nil, err
	}

	root, err := openPart(ctx, p.train, o)
	if err != nil {
		return nil, err
	}

	l, isListed := root.layout.(*listedLayout)
	trainIndices := root.ImageNetIndices()
	valIndices := val.ImageNetIndices()
	if !isListed || trainIndices == nil || valIndices == nil {
		return nil, errOtherClasses
	}

	valEntries, err := val.entriesForValidation()
	if err != nil {
		return nil, err
	}

	indices := slices.Compact(slices.Sorted(slices.Values(slices.Concat(trainIndices, valIndices))))
	relabel := func(entries []data.Entry, own []int, prefix string) []data.Entry {
		for i, e := range entries {
			label, _ := slices.BinarySearch(indices, own[e.Label])
			entries[i] = data.Entry{Name: prefix + e.Name, Label: int32(label)}
		}
		return entries
	}

	l.bySplit = map[data.Split][]data.Entry{
		data.Train: relabel(l.bySplit[data.Train], trainIndices, ""),
		data.Val:   relabel(slices.Clone(valEntries), valIndices, inventory.ValDataPrefix),
	}
	l.origins[data.Val] = p.val.Dir
	l.sampledVal = false

	ids := imagenet.IDs()
	root.classes = nil
	for _, index := range indices {
		root.classes = append(root.classes, ids[index])
	}

	root.validation = val
	root.summary = dataset.Summary{
		Layout:  fmt.Sprintf("ImageNet; train: %s; val: %s", root.Layout(), val.Layout()),
		Skipped: slices.Concat(root.summary.Skipped, val.Skipped()),
	}
	if untrained := len(indices) - len(trainIndices); untrained > 0 {
		root.summary.AddNote("there are no training images of %s", quantity.Count(untrained, "validation class"))
	}
	return root, nil
}

// ImageNetIndices returns ImageNet's index for each class, or nil unless all are known to be among its classes.
func (r *Root) ImageNetIndices() []int {
	if indices := imagenet.Indices(r.classes); !slices.Contains(indices, -1) {
		return indices
	}

	// A shard may lack the last classes. But subsets such as ImageNet-100 renumber their classes.
	numbers := naming.ParseIndices(r.classes)
	if r.containers == nil || numbers == nil || slices.Max(numbers) >= imagenet.Classes {
		return nil
	}

	entries, err := r.entriesForValidation()
	if err != nil {
		return nil
	}

	first := r.Source(entries[0].Name)
	hasImageNetNames := imagenet.IsImagePath(first.Path) || imagenet.IsImagePath(first.OriginalName())
	exceedsSubsets := hasImageNetNames && slices.Max(numbers) >= imagenet.Classes/2
	if exceedsSubsets || imageNet1kName.MatchString(filepath.Base(first.File())) {
		return numbers
	}
	return nil
}
