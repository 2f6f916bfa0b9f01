package container

import (
	"context"
	"errors"
	"fmt"
	"image"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// readArrays reads NumPy or idx files, and pairs each array of images with its array of labels.
func readArrays(ctx context.Context, d *Dataset, files []string) ([]*partition, error) {
	var images, others []*array
	var classes []string
	for _, name := range files {
		arrays, err := d.loadArrays(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		for _, a := range arrays {
			isDuplicate := func(o *array) bool { return o.nameInfo == a.nameInfo && slices.Equal(o.shape, a.shape) }
			if idxFile.MatchString(name) && slices.ContainsFunc(append(images, others...), isDuplicate) {
				continue // Kaggle's MNIST has each file twice
			}
			mayNameClasses := a.role == "classes" && len(a.shape) == 1 && a.shape[0] <= maxClasses
			if mayNameClasses && a.readClassNames(&classes) {
				continue
			}
			if a.holdsImages() {
				images = append(images, a)
			} else {
				others = append(others, a)
			}
		}
	}

	if len(images) == 0 {
		return nil, errors.New("found no array of images; save them with the shape (N, H, W), (N, H, W, C) or (N, C, H, W)")
	}
	images, err := d.selectImageArrays(images)
	if err != nil {
		return nil, err
	}

	var partitions []*partition
	unused := slices.Clone(others)
	for _, a := range images {
		p := &partition{name: a.name, file: filepath.Join(d.Dir, a.file), nameInfo: a.nameInfo}
		labelArray, err := d.findLabelArray(a, others)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", a.name, err)
		}
		if labelArray != nil {
			if p.labels, err = labelArray.readLabels(); err != nil {
				return nil, fmt.Errorf("%s: %w", labelArray.name, err)
			}
			if p.count != a.shape[0] {
				return nil, fmt.Errorf("%s has shape %v, but %s has %d labels; the first dimension must count the images",
					a.name, a.shape, labelArray.name, p.count)
			}
			p.hasBlanks = slices.Contains(p.texts, "")
			p.column = path.Base(labelArray.name)
			unused = slices.DeleteFunc(unused, func(o *array) bool { return o == labelArray })
		}

		p.count = a.shape[0]
		p.classes = classes
		partitions = append(partitions, p)
		columns := p.addArrayColumns(a, slices.DeleteFunc(slices.Clone(others), func(o *array) bool { return o == labelArray }))
		unused = slices.DeleteFunc(unused, func(o *array) bool { return slices.Contains(columns, o) })
	}

	for _, a := range unused {
		d.Notes = append(d.Notes, fmt.Sprintf("the array %s of shape %v is not used", a.name, a.shape))
	}
	if slices.ContainsFunc(partitions, func(p *partition) bool { return p.family != partitions[0].family }) {
		return partitions, nil // mergePartitions reports the ambiguity
	}
	if strings.HasPrefix(partitions[0].family, "emnist") {
		d.Notes = append(d.Notes, "EMNIST stores its images transposed; they are used as stored, as in torchvision")
	}
	return partitions, d.setUpPixelReaders(ctx, images, partitions)
}

// selectImageArrays keeps one kind of images if a file has several for one split, such as photos
// and masks.
func (d *Dataset) selectImageArrays(images []*array) ([]*array, error) {
	var names []string
	hasRivals := false
	for _, a := range images {
		isRival := func(o *array) bool {
			isCompanion := a.key == "" && o.key == "" && path.Dir(o.file) == path.Dir(a.file) && a.role == "images" && o.role == ""
			return (o.file == a.file || isCompanion) && o.split == a.split && o.family != a.family
		}
		hasRivals = hasRivals || slices.ContainsFunc(images, isRival)
		if !slices.Contains(names, a.columnName()) {
			names = append(names, a.columnName())
		}
	}

	if !hasRivals && d.ImageColumn == "" {
		return images, nil
	}
	name, err := d.chooseImages(names)
	return slices.DeleteFunc(images, func(a *array) bool { return a.columnName() != name }), err
}

// holdsImages reports whether a's shape and name suggest images. A matrix counts only if it is named
// like images, since its rows may be flattened images or one-hot labels.
func (a *array) holdsImages() bool {
	if len(a.shape) == 2 {
		return a.role == "images" && !positionalKey.MatchString(a.key)
	}
	return len(a.shape) > 2 && a.role != "labels"
}

// mayLabel reports whether a may hold the labels of images: it must have the same split, and be in
// the same file or in a file with a matching name.
func (a *array) mayLabel(images *array) bool {
	if a.split != images.split || len(a.shape) == 0 {
		return false
	}
	isNamedByFile := a.key == "" || positionalKey.MatchString(a.key)
	hasMatchingName := isNamedByFile && a.stem == images.stem
	return a.file == images.file || hasMatchingName
}

// readClassNames stores the strings of an array in names, and reports whether it has any.
func (a *array) readClassNames(names *[]string) bool {
	l, err := a.readLabels()
	if err != nil || l.texts == nil {
		return false
	}
	*names = l.texts
	return true
}

// findLabelArray returns the array among others that labels images, or nil for an unlabelled test
// split.
func (d *Dataset) findLabelArray(images *array, others []*array) (*array, error) {
	if d.NoLabels {
		return nil, nil
	}
	var all, likely []string
	byName := map[string]*array{}
	for _, a := range others {
		if !a.mayLabel(images) {
			continue
		}
		name := a.columnName()
		if isOtherFile := a.file != images.file; isOtherFile && a.role == "images" && name != d.LabelColumn { // such as data_set.npy
			continue
		}
		if byName[name] != nil {
			return nil, fmt.Errorf("both %s and %s may be its labels; keep only one of them", byName[name].name, a.name)
		}
		byName[name] = a
		all = append(all, name)
		if a.role == "labels" || positionalKey.MatchString(a.key) {
			likely = append(likely, name)
		}
	}

	_, statErr := os.Stat(filepath.Join(d.Dir, path.Dir(images.file), "labels.npy"))
	if len(all) == 0 && images.split != "test" && statErr == nil {
		return nil, errors.New("found no labels of its own, only labels.npy; if these are corrupted images such as CIFAR-10-C, " +
			"pass their folder to `mp evaluate --corruptions-from`, and otherwise name the arrays images.npy and labels.npy")
	} else if len(all) == 0 && images.split != "test" {
		return nil, errors.New("found no labels for it; name the arrays like x_train and y_train, or images and labels")
	} else if len(all) == 0 {
		return nil, nil
	}
	name, err := d.chooseLabels(all, likely)
	return byName[name], err
}

// geometry is the arrangement of an image in a row of an array.
type geometry struct {
	height, width, channels int
	planar                  bool // channels come first
}

// imageGeometry infers the height, width and channel layout of the images from a's shape.
func (a *array) imageGeometry() (g geometry, err error) {
	s := a.shape[1:]
	channels := func(n int) bool { return n == 1 || n == 3 || n == 4 }
	switch size := int(math.Sqrt(float64(s[0]))); {
	case !a.isNumeric():
		return g, errors.New("its elements are not numbers")
	case a.fortran:
		return g, errors.New("it is in Fortran order; save numpy.ascontiguousarray of it")
	case a.shape[0] > maxImages || a.rowBytes() == 0:
		return g, fmt.Errorf("shape %v is empty or exceeds the limit of %d images of %d MiB", a.shape, maxImages, maxImageBytes>>20)
	case len(s) == 1 && size*size == s[0] && size >= 8:
		return geometry{size, size, 1, false}, nil
	case len(s) == 2 && min(s[0], s[1]) > 4:
		return geometry{s[0], s[1], 1, false}, nil
	case len(s) == 3 && channels(s[2]) && !channels(s[0]):
		return geometry{s[0], s[1], s[2], false}, nil
	case len(s) == 3 && channels(s[0]) && !channels(s[2]):
		return geometry{s[1], s[2], s[0], true}, nil
	}
	return g, fmt.Errorf("cannot determine the height, width and channels of shape %v; "+
		"reshape it to (N, H, W), (N, H, W, C) or (N, C, H, W) with 1, 3 or 4 channels", a.shape)
}

// pixelScale converts the elements of the arrays of all splits to pixel values.
type pixelScale struct {
	factor   float64
	maxValue int     // of a pixel
	rounding float64 // see Floats
}

// findPixelScale infers the scale from the range of the elements.
func findPixelScale(ctx context.Context, arrays []*array) (pixelScale, error) {
	low := 0.0
	high := 0.0
	allIntegers := true
	unitScale := pixelScale{factor: 255, maxValue: 255}
	byteScale := pixelScale{factor: 1, maxValue: 255}

	for _, a := range arrays {
		if a.kind == 'u' && a.width == 1 {
			high = max(high, 255)
			continue
		}
		if err := a.forEachRow(func(row []byte) error {
			for i := range len(row) / a.width {
				v := a.elementAt(row, i)
				low = min(low, v)
				high = max(high, v)
				allIntegers = allIntegers && v == math.Trunc(v)
				if a.kind == 'f' {
					unitScale.rounding = max(unitScale.rounding, measureRounding(v, unitScale.factor))
					byteScale.rounding = max(byteScale.rounding, measureRounding(v, byteScale.factor))
				}
			}
			return ctx.Err()
		}); err != nil {
			return pixelScale{}, fmt.Errorf("%s: %w", a.name, err)
		}
	}

	// Fractional values with a small maximum are more likely normalised than dark.
	spansBytes := high <= 255 && (allIntegers || high > 127)
	switch {
	case slices.ContainsFunc(arrays, func(a *array) bool { return (a.kind == 'f') != (arrays[0].kind == 'f') }):
		return pixelScale{}, errors.New("some arrays of images are floating-point and others are not; save all as uint8")
	case low == 0 && high <= 1:
		return unitScale, nil
	case low == 0 && spansBytes:
		return byteScale, nil
	case low == 0 && high <= 65535 && allIntegers:
		return pixelScale{factor: 1, maxValue: 65535}, nil
	}
	return pixelScale{}, fmt.Errorf("the images have values from %.4g to %.4g; undo any normalisation, "+
		"and save them as uint8, uint16, or floats from 0 to 1", low, high)
}

// setUpPixelReaders sets each partition's read function, which returns a row of its array as a
// Netpbm file. It also sets d.Size, d.Opaque8Bit and d.Floats, and rejects arrays whose images differ in
// shape.
func (d *Dataset) setUpPixelReaders(ctx context.Context, arrays []*array, partitions []*partition) error {
	shapes := make([]geometry, len(arrays))
	for i, a := range arrays {
		var err error
		if shapes[i], err = a.imageGeometry(); err != nil {
			return fmt.Errorf("%s: %w", a.name, err)
		} else if shapes[i] != shapes[0] {
			return fmt.Errorf("%s has shape %v, but %s has %v", a.name, a.shape, arrays[0].name, arrays[0].shape)
		}
	}

	scale, err := findPixelScale(ctx, arrays)
	if err != nil {
		return err
	}

	g := shapes[0]
	factor := scale.factor
	maxValue := scale.maxValue
	if scale.rounding > 0 {
		d.Floats = Floats{Rounding: scale.rounding, Channels: g.channels}
	}
	d.Size = image.Pt(g.width, g.height)
	d.Opaque8Bit = maxValue == 255 && g.channels != 4
	header := fmt.Sprintf("P7\nWIDTH %d\nHEIGHT %d\nDEPTH %d\nMAXVAL %d\nENDHDR\n", g.width, g.height, g.channels, maxValue)

	for i, a := range arrays {
		size := a.rowBytes()
		read := partitions[i].readStreams
		if a.direct == nil {
			partitions[i].streams = []*stream{{cache: &d.spools, scan: a.forEachRow, count: a.shape[0], bytes: int64(a.shape[0] * size)}}
		} else {
			read = func(b []byte, i int) ([]byte, error) {
				if a.verify != nil && a.verify() != nil {
					return b, a.verify()
				}
				return appendAt(b, a.direct, a.start+int64(i*(a.rowPrefix+size)+a.rowPrefix), int64(size))
			}
		}

		verbatim := a.width == 1 && factor == 1 && maxValue == 255
		// convert replaces the row at the end of b by its pixels.
		convert := func(b []byte) []byte {
			if verbatim && !g.planar {
				return b
			}
			start := len(b) - size
			row := b[start:] // Append the converted pixels after the row, then move them over it.
			for p := range g.width * g.height {
				for c := range g.channels {
					index := g.locate(p, c)
					if verbatim {
						b = append(b, row[index])
						continue
					}
					v := int(a.elementAt(row, index)*factor + 0.5)
					if maxValue > 255 {
						b = append(b, byte(v>>8))
					}
					b = append(b, byte(v))
				}
			}
			return append(b[:start], b[start+size:]...)
		}

		partitions[i].read = func(b []byte, i int) ([]byte, error) {
			b, err := read(append(b, header...), i)
			if err != nil {
				return b, err
			}
			return convert(b), nil
		}

		if scale.rounding == 0 || g.channels == 4 {
			continue
		}
		partitions[i].readExact = func(i int) (Exact, error) {
			b, err := read([]byte(header), i)
			if err != nil {
				return Exact{}, err
			}
			rgb := a.decodeExact(b[len(header):], g, factor)
			return Exact{RGB: rgb, File: convert(b)}, nil
		}
	}
	return nil
}
