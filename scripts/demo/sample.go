package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"image"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"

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

// sampleDescription names a table of labels for each split. Unlike folders, a table takes any class name, and lets the
// classes alternate, so that the report's first pictures are of all classes.
const sampleDescription = `image-column: image
label-column: label
delimiter: ","
train: {images: train, labels: train.csv}
val: {images: val, labels: val.csv}
`

// sample describes the part of a dataset that the demo trains on.
type sample struct {
	classes, allClasses int
	train, val          int
	largestValClass     int // in images
	unreadable          int // images that were left out
	size                int // in pixels
	isBlackAndWhite     bool
}

func (s sample) String() string {
	text := fmt.Sprintf("%s training and %d validation images of %d of the %s classes, at %d px,",
		quantity.Thousands(s.train), s.val, s.classes, quantity.Thousands(s.allClasses), s.size)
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
	root   *layout.Root
	labels []int32 // of the chosen classes
	sample sample

	values, extremeValues int // of the pixels written so far; the second are nearly black or white
}

// writeSample writes small copies of some of the source's images as a dataset.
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

	s := sampler{sampleConfig: c, root: root, labels: chooseClasses(train, val)}
	s.sample.classes = len(s.labels)
	s.sample.allClasses = len(root.Classes())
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

// chooseClasses returns the labels of some evenly spaced classes that both splits have.
func chooseClasses(train, val []data.Entry) []int32 {
	trainByLabel := groupByLabel(train)
	labels := slices.Sorted(maps.Keys(groupByLabel(val)))
	labels = slices.DeleteFunc(labels, func(label int32) bool { return len(trainByLabel[label]) == 0 })
	return pickEvenly(labels, maxClasses)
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
	perClass := max(1, limit/len(s.labels))

	byLabel := groupByLabel(entries)
	isChosen := map[data.Entry]bool{}
	for _, label := range s.labels {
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

// writeSplit writes the images that can be read and their table, and returns their number.
func (s *sampler) writeSplit(ctx context.Context, split data.Split, entries []data.Entry) (written int, err error) {
	images := s.root.NewList(entries)
	images.PlanPass(0)

	names := s.root.ClassNames()
	rows := [][]string{{"image", "label"}}
	counts := map[int32]int{}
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
		file := fmt.Sprintf("%05d.png", counts[e.Label]*maxClasses+slices.Index(s.labels, e.Label))
		if err := writePNG(filepath.Join(s.dir, string(split), file), small); err != nil {
			return 0, err
		}
		rows = append(rows, []string{file, names[e.Label]})
		counts[e.Label]++
		written++
	}

	if 2*written < len(entries) {
		return 0, fmt.Errorf("most images of %s cannot be read, such as %w", s.source, lastFailure)
	}
	if split == data.Val {
		s.sample.largestValClass = slices.Max(slices.Collect(maps.Values(counts)))
	}
	return written, writeTable(filepath.Join(s.dir, string(split)+".csv"), rows)
}

func writeTable(path string, rows [][]string) error {
	var text bytes.Buffer
	if err := csv.NewWriter(&text).WriteAll(rows); err != nil {
		return err
	}
	return os.WriteFile(path, text.Bytes(), perm.File)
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
