// Package data defines what its subpackages share (splits, entries, ErrData) and the order in which training visits the images, a pure
// function of (seed, epoch). It does no I/O and must never import a subpackage other than input. Images flow through archive, layout,
// pack and loader, in this order; DESIGN.md gives the reasons.
package data

import (
	"fmt"
	"math"
	"path"
	"path/filepath"

	"mp/data/input"
)

// Split names a part of a dataset.
type Split string

// The splits. Test images may have no labels.
const (
	Train Split = "train"
	Val   Split = "val"
	Test  Split = "test"
	All   Split = "all" // the labelled images of every split
)

// Entry is one image of a split.
type Entry struct {
	Name  string // path relative to the image folder, with forward slashes: train/a/abbey/00000001.jpg
	Label int32  // class index; -1 if unknown
}

// Sizes of images and splits.
const (
	ImageSize   = input.MiniPlacesSize      // default width and height of a record in pixels
	RecordBytes = ImageSize * ImageSize * 3 // of an RGB record of the default size
	MinSide     = input.MinSize             // of any record
	MaxSide     = input.MaxSize
	MaxImages   = math.MaxInt32 // in one split
)

// ImageBytes is the size of an RGB image of side x side pixels.
func ImageBytes(side int) int { return side * side * 3 }

// CheckName refuses names that would lead out of the folder of images, or cannot be printed.
func CheckName(name string) error {
	short := path.Clean(name)
	if !filepath.IsLocal(name) || short == "." {
		return fmt.Errorf("path %q is outside the image folder", name)
	}
	if short != name {
		return fmt.Errorf("path %q: write it as %q", name, short)
	}
	for _, c := range name {
		if c < ' ' || c == 0x7f {
			return fmt.Errorf("path %q contains a control character", name)
		}
	}
	return nil
}
