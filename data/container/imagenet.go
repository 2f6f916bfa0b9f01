package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data"
	"mp/internal/fspath"
)

// This file reads ImageNet's official archives in place. The training archive has a tar file for
// each class. The validation archive has numbered images, whose labels are in the development kit.

const (
	imageNetTrain = "ILSVRC2012_img_train.tar"
	imageNetVal   = "ILSVRC2012_img_val.tar"

	classArchiveLabels = "the names of the class archives"
)

var (
	classTar         = regexp.MustCompile(`(?:^|/)(n\d{8})\.tar$`)
	valImage         = regexp.MustCompile(`^ILSVRC2012_val_\d{8}\.(?i:jpe?g)$`)
	trainImage       = regexp.MustCompile(`^n\d{8}_[^/]+\.JPEG$`)
	officialDownload = regexp.MustCompile(`^ILSVRC2012_(img|devkit|bbox)_`)
)

func imageNetFormat() format {
	return format{name: "ImageNet archives", read: readImageNet, restorable: true}
}

// selectImageNetArchives returns the training and validation archives among the files in dir.
func selectImageNetArchives(dir string, files []string) []string {
	var train, val []string
	for _, name := range files {
		switch file := filepath.Join(dir, name); {
		case path.Base(name) == imageNetVal && startsWithMember(file, valImage):
			val = append(val, name)
		case path.Base(name) == imageNetTrain && startsWithMember(file, classTar):
			train = append(train, name)
		}
	}
	if train != nil || val == nil {
		return append(train, val...)
	}
	// Otherwise it is an ordinary archive: of unlabelled images, or with the user's list.
	folder := filepath.Join(dir, path.Dir(val[0]))
	if FindImageNetLabels(folder) == "" || fspath.Exists(filepath.Join(folder, "val.txt")) {
		return nil
	}
	return val
}

// startsWithMember reports whether file is an uncompressed tar archive whose first file matches pattern.
func startsWithMember(file string, pattern *regexp.Regexp) (found bool) {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	size, _ := f.Seek(0, io.SeekEnd)
	_ = forEachMember(f, size, func(m tarMember) error {
		found = m.offset >= 0 && pattern.MatchString(m.name)
		return io.EOF // only stops the scan
	})
	return found
}

// archiveIndex is a partition with the position of each image in its file.
type archiveIndex struct {
	*partition
	ranges  byteRanges
	members []string
}

// readImageNet indexes the official archives, or the tar files of classes. The classes are WordNet IDs.
func readImageNet(ctx context.Context, d *Dataset, files []string) (partitions []*partition, err error) {
	for _, name := range slices.Backward(files) { // a missing devkit fails before the long scan of the training images
		f, size, err := d.open(name)
		if err != nil {
			return nil, err
		}
		x := &archiveIndex{partition: &partition{name: name, file: f.path, nameInfo: parseName(name, true)}}
		x.ranges.file = f
		if err := x.addImages(ctx, d, io.NewSectionReader(f, 0, size)); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		x.read = x.ranges.read
		partitions = slices.Insert(partitions, 0, x.partition)
	}
	return partitions, nil
}

func (x *archiveIndex) addImages(ctx context.Context, d *Dataset, f *io.SectionReader) error {
	err := checkEndMarker(f, f.Size())
	if err != nil {
		return err
	}

	switch path.Base(x.name) {
	case imageNetVal:
		err = x.addValidationImages(ctx, d, f)
	case imageNetTrain:
		err = forEachMember(f, f.Size(), func(m tarMember) error { return x.addClassTar(ctx, f, m) })
	default:
		x.nameInfo = nameInfo{split: data.Train}
		err = x.addClassTar(ctx, f, tarMember{name: x.name, size: f.Size()})
	}
	if err != nil {
		return err
	}
	return x.setNames(func(i int) string { return x.members[i] })
}

func (x *archiveIndex) addImage(m tarMember, class string) error {
	if m.size > maxImageBytes || x.count == maxImages {
		return fmt.Errorf("%s exceeds the limit of %d images of %d MiB", m.name, maxImages, maxImageBytes>>20)
	}
	x.members = append(x.members, m.name)
	x.texts = append(x.texts, class)
	x.ranges.offsets = append(x.ranges.offsets, m.offset)
	x.ranges.sizes = append(x.ranges.sizes, int32(m.size))
	x.count++
	return data.CheckName(m.name)
}

// addClassTar adds the images of outer, a range of f.
func (x *archiveIndex) addClassTar(ctx context.Context, f io.ReaderAt, outer tarMember) error {
	x.column = classArchiveLabels
	match := classTar.FindStringSubmatch(outer.name)
	if match == nil {
		return fmt.Errorf("%s is not the tar file of a class; unpack the archive yourself", outer.name)
	}

	return forEachMember(io.NewSectionReader(f, outer.offset, outer.size), outer.size, func(m tarMember) error {
		if m.offset < 0 || !imageFile.MatchString(m.extension) {
			return fmt.Errorf("%s in %s is compressed or not an image; unpack the archive yourself", m.name, outer.name)
		}
		m.name = match[1] + "/" + m.name
		m.offset += outer.offset
		return errors.Join(x.addImage(m, match[1]), ctx.Err())
	})
}

func (x *archiveIndex) addValidationImages(ctx context.Context, d *Dataset, f *io.SectionReader) error {
	labels, err := d.readImageNetLabels(path.Dir(x.name))
	if err != nil {
		return err
	}

	x.column = labels.Source
	return forEachMember(f, f.Size(), func(m tarMember) error {
		class, err := labels.FindClass(m.name)
		if err != nil {
			return err
		}
		return errors.Join(x.addImage(m, class), ctx.Err())
	})
}
