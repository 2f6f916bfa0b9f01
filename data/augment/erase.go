package augment

import (
	"image"
	"math/rand/v2"

	"mp/data"
	"mp/ops/pixel"
)

// sampleNoiseBox samples the box of timm's RandomErasing: 2% to a third of the area, with a log-uniform aspect ratio
// from 0.3 to its inverse. After ten boxes that do not fit, it returns an empty one.
func sampleNoiseBox(r *data.Rand, size int) image.Rectangle {
	for range 10 {
		area := float64(size*size) * (0.02 + (1./3-0.02)*r.Float64())
		if w, h := sampleSides(r, area, 1/0.3); w < size && h < size {
			return image.Rect(0, 0, w, h).Add(image.Pt(r.IntN(size-w+1), r.IntN(size-h+1)))
		}
	}
	return image.Rectangle{}
}

// fillWithNoise fills a box with pixels that are standard normal once out has normalised them, but clipped to 8 bits.
func (c *canvas) fillWithNoise(r data.Rand, box image.Rectangle, out *pixel.OutSpec) {
	normal := rand.New(&r)
	for y := box.Min.Y; y < box.Max.Y; y++ {
		row := c.image[3*(y*c.size+box.Min.X):][:3*box.Dx()]
		for i := range row {
			v := float64(out.Mean[i%3]) + float64(out.Std[i%3])*normal.NormFloat64()
			row[i] = byte(min(max(int(255*v+0.5), 0), 255))
		}
	}
}
