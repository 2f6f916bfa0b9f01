// Package container reads datasets whose images are stored inside larger files (containers): CIFAR
// batches, idx and NumPy arrays, Parquet, WebDataset shards and ImageNet's archives. It lists labels and splits, and
// returns each image as the content of an image file. It must not import layout or pack. Start
// reading at Open.
//
// A shard is one of the numbered files of a dataset here, and a batch one of CIFAR's data files. Loose
// images are ordinary image files. A WebDataset key is the path, without extensions, that the files
// of one sample share.
package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"image"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/internal/badinput"
	"mp/internal/plain"
)

// ErrCorrupt is returned by Append for a corrupt container. It is not data.ErrData, because it
// affects all images and must not be skipped with --skip-bad.
var ErrCorrupt = badinput.New("the file is truncated or corrupt; download it again")

// Limits, checked before anything is allocated.
const (
	maxImages     = 100_000_000 // in one file
	maxClasses    = 100_000
	maxImageBytes = 512 << 20
)

// Options control how a container is interpreted. The zero value is the default.
type Options struct {
	LabelColumn string   // the column, array or key with the labels; empty: the only one
	ImageColumn string   // the column or array with the images; empty: the only one
	Ignore      []string // columns that are not the labels
	LabelTitles []string // further titles of label columns, for files that have none titled label or class
	Unlabeled   bool     // images of any split may lack a label, because the caller may reassign them
	NoLabels    bool     // the caller has the labels, so no column is chosen for them
	IsExtra     bool     // it supplements a dataset, so one class is enough
	Unpacked    bool     // also search the folders of unpacked archives
	PrefersRows bool     // see Dataset.Rows
	Part        *Part    // if set, only its files are read
	SpoolBytes  int64    // the limit of each kind of temporary file; 0: 8 GiB

	// Assign returns the split of a file or array, or "" to infer it from the name, and whether to
	// use it. It may be nil.
	Assign func(file, name string) (data.Split, bool)
}

// Dataset is the content of one or more containers. Its methods are safe for concurrent use, and its fields must not be changed.
type Dataset struct {
	Dir           string // entry names are relative to it
	Summary       string // the format, and the columns that are used
	Classes       []string
	Unnamed       bool // the classes have numbers but no names
	Entries       map[data.Split][]data.Entry
	Rows          *Rows                   // may be set with PrefersRows; Entries then has only a sample of the training images
	Origins       map[data.Split][]string // the files or arrays of a split
	Missing       []string                // the entries that have no image, such as null cells
	Notes         []string
	MissingShards []string    // describes each incomplete set of numbered files, and each omitted one
	OmittedImages int         // in those
	Labels        []string    // the columns that the labels are from
	Unused        []string    // the files next to the containers that were not read, relative to the opened folder
	Size          image.Point // size of every image; zero for encoded image files
	Opaque8Bit    bool        // all images are known to be opaque, with 8 bits per channel
	Floats        Floats

	Options
	partitions  map[string]*partition // by name
	trainColumn string                // the label column of the Parquet files that are not test files
	ordered     []*partition
	files       filePool
	spools      spoolCache
	fields      fieldFile
}

// partition is a sequence of images of one split in one file. Image i is named name/i, unless
// it has names.
type partition struct {
	name, file string
	nameInfo
	labels
	first   int // index of its first image in the entries of its split
	columns []column
	names   *nameIndex                            // nil: images are numbered
	streams []*stream                             // nil if the file allows random access
	kept    map[int]*keptImage                    // by index, the images of Keep; nil until one is copied
	read    func(b []byte, i int) ([]byte, error) // appends image i to b as an image file

	readExact     func(i int) (Exact, error) // see ReadExact; may be nil
	originalNames func() []string            // reads the images' file names on first use; nil if none are recorded

	// index is set in a restored dataset. It reads the file once, and returns its complete partition.
	index func() (*partition, error)
}

// labels are a partition's labels: numbers with optional class names, or texts. Both are nil if
// there are none.
type labels struct {
	count     int
	column    string  // the name of the labels in their file
	numbers   []int32 // class indices
	texts     []string
	hasBlanks bool // empty texts are missing labels
	classes   []string
}

// Open reads the labels of a container file, or of the containers in a folder. It returns nil if
// there are none, or if the folder is a dataset of image files. Errors match data.ErrData, except
// for ctx's.
func Open(ctx context.Context, path string, o Options) (*Dataset, error) {
	found, err := o.listContainers(path)
	if err != nil || len(found.files) == 0 {
		return nil, err
	}

	d := &Dataset{
		Dir: found.dir, Options: o,
		partitions: map[string]*partition{}, Entries: map[data.Split][]data.Entry{}, Origins: map[data.Split][]string{},
	}
	d.spools.dir = d.Dir
	d.spools.maxBytes = o.SpoolBytes

	partitions, err := found.format.read(ctx, d, found.files)
	partitions = slices.DeleteFunc(partitions, func(p *partition) bool {
		if o.Assign == nil {
			return false
		}
		split, use := o.Assign(p.file, p.name)
		if split != "" {
			p.split = split
			p.family = ""
		}
		return !use
	})
	if err == nil {
		partitions = d.omitExtraSplit(partitions)
		if len(partitions) == 0 {
			return nil, nil
		}
		err = d.mergePartitions(found.format.name, partitions)
	}

	// A few image files next to a container are illustrations. A container next to many is a by-product, such as their embeddings.
	total := len(d.Entries[data.Train]) + len(d.Entries[data.Val]) + len(d.Entries[data.Test])
	if d.Rows != nil {
		total += d.Rows.Len() - len(d.Entries[data.Train])
	}
	hasManyImageFiles := found.looseImages > 0 && total <= 10*found.looseImages
	choice, isChoice := errors.AsType[*ChoiceError](err)
	needsFlag := isChoice && choice.Flag != ""
	mayBeByProduct := err == nil || found.format.generic
	if hasManyImageFiles && !needsFlag && mayBeByProduct {
		return nil, ctx.Err()
	}
	if isChoice {
		return nil, data.Errorf("open dataset %s: %w", plain.Escape(path), choice)
	} else if err != nil {
		return nil, cmp.Or(ctx.Err(), data.Errorf("open dataset %s: %w", plain.Escape(path), ContentError(plain.EscapeLines(err.Error()))))
	}

	if found.looseImages > 0 {
		d.Notes = append(d.Notes, fmt.Sprintf("image files outside the containers are not used (%d)", found.looseImages))
	}
	isRead := map[string]bool{}
	for _, path := range d.files.paths {
		isRead[strings.TrimSuffix(path, ".gz")] = true
	}
	d.Unused = slices.DeleteFunc(found.all, func(name string) bool { return isRead[strings.TrimSuffix(filepath.Join(found.root, name), ".gz")] })
	return d, nil
}

// ContentError is the reason why containers cannot be opened.
type ContentError string

func (e ContentError) Error() string { return string(e) }

// omitExtraSplit leaves out an extra split next to a training split, and reports that.
func (d *Dataset) omitExtraSplit(partitions []*partition) []*partition {
	hasTrain := slices.ContainsFunc(partitions, func(p *partition) bool { return p.split == data.Train })
	return slices.DeleteFunc(partitions, func(p *partition) bool {
		if !hasTrain || !p.isExtraSplit() {
			return false
		}
		d.OmittedImages += p.count
		d.MissingShards = append(d.MissingShards, fmt.Sprintf("%s, with %d images of the split extra; --extra-data can add them", p.name, p.count))
		return true
	})
}

// mergePartitions checks that partitions form one dataset, and builds its classes and entries.
// Partitions of one dataset have the same family: their name without the split and file number.
func (d *Dataset) mergePartitions(format string, partitions []*partition) error {
	var texts, columns []string
	isKnown := map[string]bool{}
	reference := partitions[0]
	classes := 0
	for _, p := range partitions {
		if p.split != "" {
			reference = p
		}
		if p.classes != nil && d.Classes != nil && !slices.Equal(p.classes, d.Classes) {
			return fmt.Errorf("%s has different class names than the files before it", p.name)
		} else if p.classes != nil {
			d.Classes = p.classes
		}
		if len(p.numbers) > 0 {
			classes = max(classes, int(slices.Max(p.numbers))+1)
		}

		for _, text := range p.texts {
			if !isKnown[text] || text == "" {
				isKnown[text] = true
				texts = append(texts, text)
			}
		}
		if p.hasBlanks {
			texts = slices.DeleteFunc(texts, func(text string) bool { return text == "" })
		}
		if p.column != "" && !slices.Contains(columns, strconv.Quote(p.column)) {
			columns = append(columns, strconv.Quote(p.column))
			d.Labels = append(d.Labels, p.column)
		}
	}

	d.Summary = format + ", labels in " + plain.JoinTruncated(columns, 3)
	d.Unnamed = texts == nil && d.Classes == nil
	slices.Sort(texts)
	switch {
	case texts != nil && classes > 0:
		return errors.New("some labels are numbers and others are names")
	case texts != nil:
		d.Classes = slices.Clone(slices.Compact(texts))
	case d.Classes == nil:
		for i := range classes {
			d.Classes = append(d.Classes, strconv.Itoa(i))
		}
	}

	d.allocateEntries(partitions)
	for _, p := range partitions {
		switch {
		case p.split == "" && reference.split != "":
			return fmt.Errorf("cannot determine the split of %s, although %s has one; put train, val or test in its name, or list the files of each split in dataset.yaml",
				p.name, reference.name)
		case p.family != reference.family || d.partitions[p.name] != nil:
			return d.multipleDatasetsError(partitions)
		}
		if err := d.addEntries(p); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}

	if d.NoLabels {
		d.Summary = format
		d.Labels = nil
		return nil
	}
	if strings.Join(d.Classes, "") == "" && len(d.Labels) > 0 {
		return d.emptyLabelsError(d.Labels[0])
	}
	isOneClassPart := len(d.Classes) == 1 && (d.IsExtra || slices.Contains(d.Labels, classArchiveLabels))
	if n := len(d.Classes); !isOneClassPart && (n < 2 || n > maxClasses) {
		return fmt.Errorf("its labels have %d classes; a dataset needs 2 to %d", n, maxClasses)
	}
	return nil
}

// multipleDatasetsError returns an error that lists one path for each dataset among partitions.
func (d *Dataset) multipleDatasetsError(partitions []*partition) error {
	var choices []string
	seen := map[string]bool{}
	for _, p := range partitions {
		choice := p.file
		dir := filepath.Dir(choice)
		if !slices.ContainsFunc(partitions, func(o *partition) bool { return o.family != p.family && filepath.Dir(o.file) == dir }) {
			choice = dir
		}
		if !seen[p.family] {
			seen[p.family] = true
			choices = append(choices, choice)
		}
	}
	if len(slices.Compact(choices)) == 1 {
		return fmt.Errorf("both %s and %s may be the images; keep only one of them", partitions[0].name, partitions[1].name)
	}
	return &ChoiceError{Reason: "it contains several datasets; specify one of them instead", Values: choices}
}

// addEntries adds the images of a partition to its split. Only test images may be unlabelled, which
// Hugging Face marks with -1. It registers p in d.partitions and frees p's labels.
func (d *Dataset) addEntries(p *partition) error {
	split := cmp.Or(p.split, data.Train)
	entries := d.Entries[split]
	p.first = len(entries)
	d.ordered = append(d.ordered, p)
	isRows := d.Rows != nil && split == data.Train
	if isRows {
		d.Rows.startPartition(p)
	}

	for i := range p.count {
		e := data.Entry{Label: -1}
		if p.numbers != nil {
			e.Label = p.numbers[i]
		} else if p.texts != nil && (p.texts[i] != "" || !p.hasBlanks) {
			at, _ := slices.BinarySearch(d.Classes, p.texts[i])
			e.Label = int32(at)
		}
		if e.Label < 0 && split != data.Test && !d.Unlabeled {
			return fmt.Errorf("image %d has no label, or the label -1; only test images may be unlabelled", i)
		} else if int(e.Label) >= len(d.Classes) {
			return fmt.Errorf("image %d has label %d, but only %d classes are named", i, e.Label, len(d.Classes))
		}
		if !isRows || d.Rows.add(e.Label) {
			e.Name = p.nameImage(i)
			entries = append(entries, e)
		}
	}

	d.Entries[split] = entries
	d.Origins[split] = append(d.Origins[split], p.name)
	d.partitions[p.name] = p
	p.numbers = nil
	p.texts = nil
	return nil
}

// classIndex converts a numeric label to a class index, or -1 for an unlabelled image.
func classIndex(v float64, row int) (int32, error) {
	if v < -1 || v >= maxClasses || v != float64(int32(v)) {
		return 0, fmt.Errorf("image %d has label %v; labels must be class indices from 0 to %d", row, v, maxClasses-1)
	}
	return int32(v), nil
}

// findPartition returns the partition whose name is a folder of an image's name, and the rest of that name.
func (d *Dataset) findPartition(name string) (p *partition, key string) {
	for end := len(name); end > 0; {
		end = max(strings.LastIndexByte(name[:end], '/'), 0)
		if p := d.partitions[name[:end]]; p != nil {
			return p, name[end+1:]
		}
	}
	return nil, ""
}

// locate returns the partition and the index of an image.
func (d *Dataset) locate(name string) (p *partition, i int, err error) {
	p, key := d.findPartition(name)
	if p != nil && p.index != nil {
		if p, err = p.index(); err != nil {
			return nil, 0, err
		}
	}

	found := false
	if p != nil && p.names != nil {
		i, found = p.names.find(name)
	} else if p != nil {
		i, err = strconv.Atoi(key)
		found = err == nil && i >= 0 && i < p.count
	}
	if !found {
		return nil, 0, data.Errorf("%s: no such image in %s", name, d.Dir)
	}
	return p, i, nil
}

// File returns the path of an image's container, or "" if its name has none.
func (d *Dataset) File(name string) string {
	if p, _ := d.findPartition(name); p != nil {
		return p.file
	}
	return ""
}

// OriginalName returns the file name that the container records for an image, or "".
func (d *Dataset) OriginalName(name string) string {
	if p, i, err := d.locate(name); err == nil && p.originalNames != nil {
		if names := p.originalNames(); i < len(names) {
			return names[i]
		}
	}
	return ""
}

// Append appends an image to b as an image file; arrays become Netpbm files. On an error it appends nothing.
func (d *Dataset) Append(b []byte, name string) ([]byte, error) {
	p, i, err := d.locate(name)
	if err != nil {
		return b, err
	}
	extended, err := d.spools.readImage(b, p, i)
	if err != nil {
		return b, fmt.Errorf("read %s: %w", p.file, err)
	}
	return extended, nil
}

// markCorrupt wraps a decoding error in ErrCorrupt. File system errors are returned unchanged.
func markCorrupt(err error) error {
	if _, system := errors.AsType[*os.PathError](err); err == nil || system || errors.Is(err, ErrCorrupt) {
		return err
	}
	return fmt.Errorf("%w (%v)", ErrCorrupt, err)
}
