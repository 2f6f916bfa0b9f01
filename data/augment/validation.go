package augment

import (
	"cmp"
	"fmt"

	"mp/data"
	"mp/ops/pixel"
)

// validation is the transform of a View: resize, centre crop, grayscale.
type validation struct {
	scale  int // 0: none
	how    pixel.Interpolation
	random bool
	pillow bool // resize as torchvision does; else as released versions did
	gray   bool
	hub    bool // a hub model's, which is never the course's
	aspect pixel.Aspect
}

// isCourse says whether this is the course's transform of MiniPlaces, whose published figures depend on OpenCV's interpolation.
func (v validation) isCourse(from, size int) bool {
	return !v.hub && from == data.ImageSize && size == data.ImageSize && v.scale > data.ImageSize
}

// window is the transform as torchvision computes it.
func (v validation) window(size int) pixel.Window {
	w := pixel.Window{Resize: cmp.Or(v.scale, size), Side: size, Crop: size, Interpolation: v.how, Aspect: v.aspect}
	if v.random {
		w.Interpolation = pixel.Bilinear
	}
	return w
}

func (v validation) draw(r *data.Rand, from, size int) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	w.Interpolation = v.how
	if v.random {
		w.Interpolation = pixel.Interpolation(r.IntN(3))
	}
	if v.scale == 0 {
		return w
	}
	// A crop larger than the scaled image has as much of it as there is, in the middle.
	edge := float64((v.scale - size) / 2)
	scale := pixel.Scale(from, from, v.scale, v.scale)
	if w.Interpolation == pixel.Nearest {
		// Centres that lie between two pixels fall as in OpenCV's INTER_NEAREST_EXACT, whose steps are of 2^-16 pixels.
		step := float64((from<<16+v.scale/2)/v.scale) / 65536
		scale = pixel.Affine{A: step, C: step/2 - 0.5, E: step, F: step/2 - 0.5}
	}
	w.Map = pixel.Shift(edge, edge).Then(scale).Fixed()
	return w
}

// ScalesFirst says whether ScaleFirst has to take the place of the recipe's warps.
func (p *Recipe) ScalesFirst(size int) bool {
	from, scale := p.recordSide(), p.val.scale
	switch {
	case p.kind != validated:
		return false
	case p.val.pillow:
		return from != size || scale > size || p.val.gray
	case from == data.ImageSize: // warps alone make these smaller, since they always did
		return scale >= data.ImageSize && size == data.ImageSize
	case scale == 0:
		return size < from
	}
	return size <= scale
}

// Room is what an image needs in a batch of such images that is not finished: its record, or what ScaleFirst or Render makes of it.
func (p *Recipe) Room(size int) int {
	if p.ScalesFirst(size) || p.Renders() {
		return max(p.recordBytes(), size*size*3)
	}
	return p.recordBytes()
}

// ScaleFirst writes records ids, scaled and cut, into to, one after another, size x size pixels each: those made smaller without the
// jagged edges of a warp, and those enlarged as their warps show them within one grey level, with the last bit as OpenCV has it. to may be
// records where ids count up from 0. It takes a tenth of a millisecond an image, some ten times a warp: validation alone can afford it.
func (p *Recipe) ScaleFirst(to, records []byte, ids []int32, warps []pixel.Warp, size int) error {
	from, bytes := p.recordSide(), p.recordBytes()
	scale := p.val.scale
	if scale == 0 {
		scale = size
	}
	for i := range ids {
		if size > from { // from the last one on, so that none covers a record that is still to come
			i = len(ids) - 1 - i
		}
		at := int(ids[i]) * bytes
		m := pixel.Image{Pix: records[at : at+bytes], W: from, H: from}
		var err error
		switch {
		case p.val.pillow && !p.val.isCourse(from, size):
			m, err = p.val.window(size).Of(m)
		case scale < from:
			m, err = pixel.Fit(m, scale)
		default:
			m, err = pixel.ScaleShort(m, scale, warps[i].Interpolation)
		}
		if err == nil {
			m, err = pixel.CropCentre(m, size, size)
		}
		if err != nil {
			return fmt.Errorf("scale image %d: %w", ids[i], err)
		}
		out := to[i*size*size*3:][:len(m.Pix)]
		copy(out, m.Pix)
		if p.val.gray {
			pixel.Gray(out)
		}
	}
	return nil
}
