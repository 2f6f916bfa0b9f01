package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/internal/perm"
	"mp/internal/quantity"
	"mp/ops/pixel"
)

// The size of a sample.
const (
	maxClasses     = 10
	maxTrainImages = 4800
	maxValImages   = 200
	maxImageSize   = 32
	maxSplitBytes  = 1 << 30 // of the original files, which take time to decode
)

// sampleDescription replaces the detection, which could take a class called "test" for a split.
const sampleDescription = "train: train\nval: val\n"

// sample describes the part of a dataset that the demo trains on.
type sample struct {
	classes, train, val int
	unreadable          int // images that were left out
	size                int // in pixels
	isBlackAndWhite     bool
}

func (s sample) String() string {
	text := fmt.Sprintf("%s training and %d validation images of %d classes, at %d px,", quantity.Thousands(s.train), s.val, s.classes, s.size)
	if s.unreadable > 0 {
		text += fmt.Sprintf(" without %d that cannot be read,", s.unreadable)
	}
	return text
}

type sampleConfig struct {
	source string // any dataset that mp reads
	dir    string // to create
	screen *screen
}

// sampler writes a sample.
type sampler struct {
	sampleConfig
	root    *layout.Root
	folders map[int32]string // of the chosen classes, by label
	sample  sample

	values, extremeValues int // of the pixels written so far; the second are nearly black or white
}

// writeSample writes small copies of some of the source's images as class folders.
func writeSample(ctx context.Context, c sampleConfig) (sample, error) {
	root, release, err := openSource(ctx, c)
	if err != nil {
		return sample{}, err
	}
	defer release()

	train, err := root.Entries(data.Train)
	if err != nil {
		return sample{}, err
	}
	val, err := root.Entries(data.Val)
	if err != nil {
		return sample{}, err
	}

	s := sampler{sampleConfig: c, root: root, folders: chooseClasses(root.ClassNames(), train, val)}
	s.sample.classes = len(s.folders)
	if s.sample.classes < 2 {
		return sample{}, fmt.Errorf("%s needs two classes with both training and validation images", c.source)
	}
	s.sample.size = min(maxImageSize, input.DefaultSize(root.DatasetInfo(train)))

	if s.sample.train, err = s.writeSplit(ctx, data.Train, s.chooseImages(train, maxTrainImages)); err != nil {
		return sample{}, err
	}
	if s.sample.val, err = s.writeSplit(ctx, data.Val, s.chooseImages(val, maxValImages)); err != nil {
		return sample{}, err
	}
	s.sample.isBlackAndWhite = 4*s.extremeValues > 3*s.values
	return s.sample, os.WriteFile(filepath.Join(c.dir, "dataset.yaml"), []byte(sampleDescription), perm.File)
}

// chooseClasses returns a folder name for each of some evenly spaced classes that both splits have.
func chooseClasses(names []string, train, val []data.Entry) map[int32]string {
	trainByLabel := groupByLabel(train)
	valByLabel := groupByLabel(val)
	var labels []int32
	for label := range int32(len(names)) {
		if len(trainByLabel[label]) > 0 && len(valByLabel[label]) > 0 {
			labels = append(labels, label)
		}
	}

	folders := map[int32]string{}
	isTaken := map[string]bool{}
	for _, label := range pickEvenly(labels, maxClasses) {
		folder := nameFolder(names[label])
		for isTaken[folder] {
			folder += "_"
		}
		isTaken[folder] = true
		folders[label] = folder
	}
	return folders
}

// nameFolder turns a class name, which may be any text, into a plain file name.
func nameFolder(class string) string {
	words := strings.FieldsFunc(class, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	if len(words) == 0 {
		return "class"
	}
	return fmt.Sprintf("%.40s", strings.Join(words, "_"))
}

func groupByLabel(entries []data.Entry) map[int32][]data.Entry {
	groups := map[int32][]data.Entry{}
	for _, e := range entries {
		groups[e.Label] = append(groups[e.Label], e)
	}
	return groups
}

// pickEvenly returns at most n evenly spaced items.
func pickEvenly[T any](all []T, n int) (picked []T) {
	n = min(n, len(all))
	for i := range n {
		picked = append(picked, all[i*len(all)/n])
	}
	return picked
}

// chooseImages returns at most limit images of the chosen classes, in their order, since containers are read sequentially.
func (s *sampler) chooseImages(entries []data.Entry, limit int) (chosen []data.Entry) {
	limit = min(limit, maxSplitBytes/s.estimateFileSize(entries))
	perClass := max(1, limit/len(s.folders))

	byLabel := groupByLabel(entries)
	isChosen := map[data.Entry]bool{}
	for label := range s.folders {
		for _, e := range pickEvenly(byLabel[label], perClass) {
			isChosen[e] = true
		}
	}
	for _, e := range entries {
		if isChosen[e] {
			chosen = append(chosen, e)
			delete(isChosen, e)
		}
	}
	return chosen
}

// estimateFileSize returns the mean size of some image files, and at least 1. Images in containers are taken to be small.
func (s *sampler) estimateFileSize(entries []data.Entry) int {
	probes := pickEvenly(entries, 20)
	total := 0
	for _, e := range probes {
		source := s.root.Source(e.Name)
		if info, err := os.Stat(source.File()); err == nil && !source.IsInContainer() {
			total += int(info.Size())
		}
	}
	return max(1, total/len(probes))
}

// writeSplit writes the images that can be read, and returns their number.
func (s *sampler) writeSplit(ctx context.Context, split data.Split, entries []data.Entry) (written int, err error) {
	images := s.root.NewList(entries)
	images.PlanPass(0)

	var lastFailure error
	for i, e := range entries {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		s.screen.drawProgress("reading "+string(split), i, len(entries))

		small, err := readImage(images.Source(i), s.sample.size)
		if err != nil {
			lastFailure = fmt.Errorf("%s: %w", e.Name, err)
			s.sample.unreadable++
			continue
		}
		s.countExtremeValues(small.Pix)
		if err := writePNG(filepath.Join(s.dir, string(split), s.folders[e.Label], fmt.Sprintf("%04d.png", i)), small); err != nil {
			return 0, err
		}
		written++
	}

	if 2*written < len(entries) {
		return 0, fmt.Errorf("most images of %s cannot be read, such as %w", s.source, lastFailure)
	}
	return written, nil
}

func (s *sampler) countExtremeValues(values []byte) {
	const margin = 16
	s.values += len(values)
	for _, v := range values {
		if v < margin || v > 255-margin {
			s.extremeValues++
		}
	}
}

// readImage returns the central square of an image, at the given size.
func readImage(source layout.Source, size int) (pixel.Image, error) {
	file, err := source.Read()
	if err != nil {
		return pixel.Image{}, err
	}

	window := pixel.Square(size)
	window.Conversion = pixel.Conversion{Composite: true, Background: [3]byte{255, 255, 255}}
	if content := pixel.Survey(file); content.High > content.Low {
		window.Conversion.Low = content.Low
		window.Conversion.High = content.High
	}
	small := pixel.Image{Pix: make([]byte, data.ImageBytes(size)), W: size, H: size}
	return small, errors.Join(window.Decode([][]byte{file}, small.Pix)...)
}

func writePNG(path string, picture image.Image) error {
	var encoded bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.NoCompression}).Encode(&encoded, picture); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	return os.WriteFile(path, encoded.Bytes(), perm.File)
}
