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
	"strconv"
	"strings"

	"mp/data"
	"mp/data/imagenet"
	"mp/internal/fspath"
)

// This file reads ImageNet's official archives in place. The training archive has a tar file for
// each class. The validation archive has numbered images, whose labels are in the development kit.

const (
	imageNetTrain  = "ILSVRC2012_img_train.tar"
	imageNetVal    = "ILSVRC2012_img_val.tar"
	devkitArchive  = "ILSVRC2012_devkit_t12.tar.gz"
	devkitLabels   = "ILSVRC2012_devkit_t12/data/ILSVRC2012_validation_ground_truth.txt"
	maxDevkitBytes = 1 << 20 // of devkitLabels
)

var (
	classTar = regexp.MustCompile(`(?:^|/)(n\d{8})\.tar$`)
	valImage = regexp.MustCompile(`^ILSVRC2012_val_(\d{8})\.JPEG$`)
)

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
	hasSibling := func(name string) bool { return fspath.Exists(filepath.Join(dir, path.Dir(val[0]), name)) }
	if hasDevkit := hasSibling(devkitArchive) || hasSibling(devkitLabels); !hasDevkit || hasSibling("val.txt") {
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

// readImageNet indexes the archives that selectImageNetArchives returned. The classes are WordNet IDs.
func readImageNet(ctx context.Context, d *Dataset, files []string) (partitions []*partition, err error) {
	for _, name := range slices.Backward(files) { // a missing devkit fails before the long scan of the training images
		f, size, err := d.open(name)
		if err != nil {
			return nil, err
		}
		x := &archiveIndex{partition: &partition{name: name, file: f.path, nameInfo: parseName(name, true)}}
		x.ranges.file = f
		if err = checkEndMarker(f, size); err == nil && path.Base(name) == imageNetVal {
			err = x.addValidationImages(ctx, d, io.NewSectionReader(f, 0, size))
		} else if err == nil {
			err = x.addClassTars(ctx, f, size)
		}
		if err == nil {
			err = x.setNames(func(i int) string { return x.members[i] })
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		x.read = x.ranges.read
		partitions = slices.Insert(partitions, 0, x.partition)
	}
	return partitions, nil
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

func (x *archiveIndex) addClassTars(ctx context.Context, f io.ReaderAt, size int64) error {
	x.column = "the names of the class archives"
	return forEachMember(f, size, func(outer tarMember) error {
		match := classTar.FindStringSubmatch(outer.name)
		if match == nil {
			return fmt.Errorf("%s is not the tar file of a class; unpack the archive yourself", outer.name)
		}
		return forEachMember(io.NewSectionReader(f, outer.offset, outer.size), outer.size, func(m tarMember) error {
			if m.offset < 0 || !imageFile.MatchString(m.extension) {
				return fmt.Errorf("%s in %s is compressed or not an image; unpack the archive yourself", m.name, outer.name)
			}
			m.name, m.offset = match[1]+"/"+m.name, outer.offset+m.offset
			return errors.Join(x.addImage(m, match[1]), ctx.Err())
		})
	})
}

func (x *archiveIndex) addValidationImages(ctx context.Context, d *Dataset, f *io.SectionReader) error {
	x.column = path.Base(devkitLabels)
	text, err := d.readDevkitLabels(path.Dir(x.name))
	if err != nil {
		return fmt.Errorf("its labels are in %s, which must be next to it: %w", devkitArchive, err)
	}
	labels := strings.Fields(string(text))
	return forEachMember(f, f.Size(), func(m tarMember) error {
		line := 0
		if match := valImage.FindStringSubmatch(m.name); match != nil {
			line, _ = strconv.Atoi(match[1])
		}
		if line < 1 || line > len(labels) || imagenet.FindDevkitLabel(labels[line-1]) == "" {
			return fmt.Errorf("%s has no label from 1 to %d for %s; download both again", x.column, imagenet.Classes, m.name)
		}
		return errors.Join(x.addImage(m, imagenet.FindDevkitLabel(labels[line-1])), ctx.Err())
	})
}

// readDevkitLabels returns the content of devkitLabels, from the archive in dir or else from its unpacked folder.
func (d *Dataset) readDevkitLabels(dir string) (text []byte, err error) {
	read := func(m tarMember) (err error) {
		if m.name != devkitLabels {
			return nil
		} else if m.size > maxDevkitBytes {
			return fmt.Errorf("%s exceeds the limit of %d MiB", m.name, maxDevkitBytes>>20)
		}
		text, err = io.ReadAll(m)
		return markCorrupt(err)
	}
	f, size, err := d.open(path.Join(dir, devkitArchive))
	if err == nil {
		err = forEachMember(f, size, read)
	} else if f, size, unpackedErr := d.open(path.Join(dir, devkitLabels)); unpackedErr == nil {
		err = read(tarMember{Reader: io.NewSectionReader(f, 0, size), name: devkitLabels, size: size})
	}
	return text, err
}
