package augment

import (
	"cmp"
	"fmt"

	"mp/data"
	"mp/ops/pixel"
)

// valTransform is the evaluation transform: resize, centre crop and optional grayscale.
type valTransform struct {
	resize              int // short side before the crop; 0: no resize
	interpolation       pixel.Interpolation
	randomInterpolation bool
	gray                bool
	hubPreprocessor     bool // from the preprocessor of a Hugging Face model, so never the course transform
	aspect              pixel.Aspect
}

// isCourse reports whether v is the transform of the MiniPlaces course code, whose published
// results depend on OpenCV's interpolation.
func (v valTransform) isCourse(from, size int) bool {
	hasCourseSize := from == data.ImageSize && size == data.ImageSize
	return !v.hubPreprocessor && hasCourseSize && v.resize > data.ImageSize
}

// window returns the equivalent torchvision resize and centre crop.
func (v valTransform) window(size int) pixel.Window {
	w := pixel.Window{Resize: cmp.Or(v.resize, size), Size: size, Crop: size, Interpolation: v.interpolation, Aspect: v.aspect}
	if v.randomInterpolation {
		w.Interpolation = pixel.Bilinear
	}
	return w
}

// sample returns the warp from a square record of from pixels to an output of size pixels. Only the
// interpolation may be random.
func (v valTransform) sample(r *data.Rand, from, size int) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	w.Interpolation = v.interpolation
	if v.randomInterpolation {
		w.Interpolation = pixel.Interpolation(r.IntN(3))
	}
	if v.resize == 0 {
		return w
	}

	// If the crop is larger than the resized image, the image is centred in it.
	offset := float64((v.resize - size) / 2)
	scale := pixel.Scale(from, from, v.resize, v.resize)
	if w.Interpolation == pixel.Nearest {
		// Break ties between two pixels like OpenCV's INTER_NEAREST_EXACT, which steps in units of
		// 2^-16 pixels.
		step := float64((from<<16+v.resize/2)/v.resize) / 65536
		scale = pixel.Affine{A: step, C: step/2 - 0.5, E: step, F: step/2 - 0.5}
	}
	w.Map = pixel.Shift(offset, offset).Then(scale).Fixed()
	return w
}

// NeedsResize reports whether the caller must use ResizeAndCrop instead of the recipe's warps.
func (p *Recipe) NeedsResize(size int) bool {
	changesPixels := p.recordSize() != size || p.val.resize > size || p.val.gray
	return p.kind == kindValidation && changesPixels
}

// BufferBytes returns the buffer size in bytes for one image before normalisation: the larger of its
// record and the output of ResizeAndCrop or Render.
func (p *Recipe) BufferBytes(size int) int {
	if p.NeedsResize(size) || p.Renders() {
		return max(p.recordBytes(), size*size*3)
	}
	return p.recordBytes()
}

// ResizeAndCrop resizes and centre-crops the records ids to size x size pixels, and writes them
// contiguously to dst. It matches Pillow, or OpenCV for the course's transform.
// dst may alias records if ids is 0, 1, 2, ...
//
// It takes about 0.1 ms per image, ten times as long as a warp, so only validation uses it.
func (p *Recipe) ResizeAndCrop(dst, records []byte, ids []int32, warps []pixel.Warp, size int) error {
	from := p.recordSize()
	bytes := p.recordBytes()

	for i := range ids {
		if size > from { // backwards, so that no image overwrites a record that is still needed
			i = len(ids) - 1 - i
		}

		offset := int(ids[i]) * bytes
		m := pixel.Image{Pix: records[offset : offset+bytes], W: from, H: from}
		var err error
		if p.val.isCourse(from, size) {
			m, err = pixel.ScaleShort(m, p.val.resize, warps[i].Interpolation)
		} else {
			m, err = p.val.window(size).Apply(m)
		}
		if err == nil {
			m, err = pixel.CropCenter(m, size, size)
		}
		if err != nil {
			return fmt.Errorf("scale image %d: %w", ids[i], err)
		}

		out := dst[i*size*size*3:][:len(m.Pix)]
		copy(out, m.Pix)
		if p.val.gray {
			pixel.Gray(out)
		}
	}
	return nil
}
