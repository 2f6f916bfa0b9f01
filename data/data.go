// Package data defines the types that its subpackages share (splits, entries, ErrData) and the
// sampling order of training, which is a pure function of (seed, epoch). It does no I/O and must
// not import any subpackage except input. Images flow through archive, layout, pack and loader, in
// this order; see DESIGN.md.
package data

import (
	"fmt"
	"math"
	"path"
	"path/filepath"

	"mp/data/input"
)

// Split names a subset of a dataset.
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
	ImageSize    = input.MiniPlacesSize      // default width and height of a record in pixels
	RecordBytes  = ImageSize * ImageSize * 3 // size of an RGB record at ImageSize
	MinImageSize = input.MinSize             // bounds on a record's width and height
	MaxImageSize = input.MaxSize
	MaxImages    = math.MaxInt32 // in one split
)

// ImageBytes returns the number of bytes in an RGB image of size x size pixels.
func ImageBytes(size int) int { return size * size * 3 }

// CheckName rejects an image name that escapes the image folder, is not a clean path or contains
// control characters.
func CheckName(name string) error {
	cleaned := path.Clean(name)
	if !filepath.IsLocal(name) || cleaned == "." {
		return fmt.Errorf("path %q is outside the image folder", name)
	}
	if cleaned != name {
		return fmt.Errorf("path %q: write it as %q", name, cleaned)
	}
	for _, c := range name {
		if c < ' ' || c == 0x7f {
			return fmt.Errorf("path %q contains a control character", name)
		}
	}
	return nil
}

// NoLabel is the only class of a dataset that is read without labels.
const NoLabel = "(no label)"

// IsUnlabeled reports whether classes are those of such a dataset.
func IsUnlabeled(classes []string) bool { return len(classes) == 1 && classes[0] == NoLabel }
