package augment

import (
	"fmt"
	"math"

	"mp/data"
	"mp/ops/pixel"
)

// Shard is the images of one shard of a step, as pixel.Gather reads them.
type Shard struct {
	Seed    uint64
	Epoch   int
	Size    int // of the output
	Records []byte
	Index   []int32
	Draws   []int32 // the samples that were given to Draw
	Warps   []pixel.Warp
}

// Renders reports whether the recipe has steps that a warp cannot express, so that Render must precede pixel.Gather.
func (p *Recipe) Renders() bool { return p.RandAugment > 0 }

// Render applies the warps and RandAugment, and writes the images one after another into to. It leaves only erasing and
// mixing in the warps. to may be s.Records if s.Index counts up from 0.
func (p *Recipe) Render(to []byte, s Shard) error {
	from, bytes := p.recordSide(), data.ImageBytes(s.Size)
	c := canvas{size: s.Size, image: make([]byte, bytes), spare: make([]byte, bytes)}
	for i := range s.Index {
		if s.Size > from { // backwards, so that no image overwrites a record that is still needed
			i = len(s.Index) - 1 - i
		}
		w := s.Warps[i]
		rest := pixel.IdentityOf(s.Size, s.Size)
		rest.Steps, rest.Erase, rest.EraseRGB = w.Steps&pixel.EraseArea, w.Erase, w.EraseRGB
		rest.Mix, rest.Share, rest.Paste, rest.Mate = w.Mix, w.Share, w.Paste, w.Mate
		s.Warps[i], w.Steps, w.Mix = rest, w.Steps&^pixel.EraseArea, pixel.NoMix
		c.err = pixel.GatherBytes(c.image, s.Records, s.Index[i:i+1], []pixel.Warp{w}, pixel.OutSpec{From: from, Size: s.Size})

		r := data.Seeded([]uint64{s.Seed, uint64(s.Epoch), uint64(s.Draws[i]), data.PurposeRender})
		for range 2 {
			if op := operation(r.IntN(int(operations))); r.Float64() < 0.5 {
				level := min(max(p.RandAugment+0.5*normal(&r), 0), 10) / 10
				c.operate(op, math.Copysign(level, r.Float64()-0.5), w.Interpolation)
			}
		}
		if c.err != nil {
			return fmt.Errorf("augment image %d: %w", s.Draws[i], c.err)
		}
		copy(to[i*bytes:], c.image)
	}
	return nil
}

// canvas is an RGB image between two steps of Render.
type canvas struct {
	size         int
	image, spare []byte
	err          error
}

// operate applies one operation of RandAugment (Cubuk et al., 2020) as timm's rand-inc1 defines it. strength is -1 to 1: a tenth of the
// magnitude, with a sign.
func (c *canvas) operate(op operation, strength float64, how pixel.Interpolation) {
	w, colour, level := pixel.IdentityOf(c.size, c.size), light{1, 1, 1, 0}, math.Abs(strength)
	centre := 0.0
	switch op {
	case solarizeAdd:
		for i, v := range c.image {
			if v < 128 {
				c.image[i] += uint8(110 * level)
			}
		}
		return
	case invert:
		w.Tone = pixel.Solarize
	case posterize:
		w.Tone, w.ToneLevel = pixel.Posterize, uint8(4-int(4*level))
	case solarize:
		if threshold := 256 - int(256*level); threshold < 256 {
			w.Tone, w.ToneLevel = pixel.Solarize, uint8(threshold)
		}
	case shearX, shearY:
		centre = -0.5 // about the corner
	case translateX, translateY:
		strength *= 0.45 / 0.25
	}
	if how > pixel.Bicubic { // nothing shrinks here
		how -= pixel.SmoothBilinear - pixel.Bilinear
	}
	w.Map, w.Interpolation = op.apply(strength, centre, c.size, &w, &colour).Fixed(), how
	colour.apply(&w)
	if c.err == nil {
		c.err = pixel.GatherBytes(c.spare, c.image, []int32{0}, []pixel.Warp{w}, pixel.OutSpec{From: c.size, Size: c.size})
	}
	c.image, c.spare = c.spare, c.image
}
