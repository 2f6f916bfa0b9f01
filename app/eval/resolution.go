package eval

import (
	"cmp"
	"fmt"
	"image"
	"slices"

	"mp/data/augment"
	"mp/data/input"
	"mp/ops/pixel"
	"mp/run/result"
)

// Resolution describes the pixels that Read returns for the first network. Call it after Hash.
func (s *Session) Resolution() result.Resolution { return s.resolutionOf(s.imageSizes) }

// SampleResolution is Resolution for the first image, and needs no Hash.
func (s *Session) SampleResolution() result.Resolution {
	m, err := s.Images[0].decode(pixel.Conversion{})
	if err != nil {
		return result.Resolution{}
	}
	return s.resolutionOf([]image.Point{{X: m.W, Y: m.H}})
}

func (s *Session) resolutionOf(sizes []image.Point) result.Resolution {
	in := s.Networks[0].Transform.Input
	r := result.Resolution{EpsSize: cmp.Or(s.OriginalSize, in.Size), OriginalPixels: s.OriginalSize > 0}
	for _, size := range sizes {
		scaledSide := min(size.X, size.Y)
		if in.Fit == input.Pad {
			scaledSide = max(size.X, size.Y)
		}
		if scaledSide < in.ShortSide() {
			r.EnlargedImages++
		}
	}
	if r.EnlargedImages > 0 && findOtherSize(sizes) < 0 {
		r.OriginalSize = sizes[0].X
	}
	return r
}

// findOtherSize returns the index of the first size that is not a square of the first one's width, or -1.
func findOtherSize(sizes []image.Point) int {
	return slices.IndexFunc(sizes, func(p image.Point) bool { return p != image.Pt(sizes[0].X, sizes[0].X) })
}

// UseOriginalPixels sets OriginalSize, unless the first network takes the images as they are. Call it after Hash.
func (s *Session) UseOriginalPixels() error {
	const rule = "--original-pixels needs square images of one size"
	size := s.imageSizes[0].X
	in := s.Networks[0].Transform.Input
	switch i := findOtherSize(s.imageSizes); {
	case i >= 0:
		other := s.imageSizes[i]
		return Invalid("%s, but %s has %d x %d pixels instead of %d x %[5]d: remove it, or select such images with --image-list",
			rule, s.Images[i].Name, other.X, other.Y, size)
	case size > input.MaxSize:
		return Invalid("%s up to %d px, but these have %d px: remove it", rule, input.MaxSize, size)
	case size != in.Size || size != in.ShortSide():
		s.OriginalSize = size
	}
	if p := s.Images[0].pack; p != nil {
		s.warn("eps applies to the %d px images of %s, which packing may have resized", size, p.Path())
	}
	return nil
}

// readOriginal returns an image in RGB bytes [S S 3] at OriginalSize, with the colours of the first network's input.
func (s *Session) readOriginal(m Image) ([]byte, error) {
	in := s.Networks[0].Transform.Input
	original, err := m.decode(augment.WithConversion(pixel.Window{}, in.Conversion).Conversion)
	if err == nil && (original.W != s.OriginalSize || original.H != s.OriginalSize) {
		err = fmt.Errorf("%d x %d pixels instead of %d x %[3]d", original.W, original.H, s.OriginalSize)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmp.Or(m.Path, m.Name), err)
	}
	rgb := slices.Clone(original.Pix)
	if in.Channels == 1 {
		pixel.Gray(rgb)
	}
	return rgb, nil
}
