package augment

import (
	"math"

	"mp/data"
	"mp/ops/pixel"
)

// courseSide is what the reference scales the short side, of ImageSize pixels, to before everything else.
const courseSide = 144

// drawFlip mirrors half the time and shifts by up to a sixteenth of the side each way; what comes in at the edge repeats it.
func drawFlip(r *data.Rand, from, size int) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	reach, side := from/16, float64(from)
	m := window{float64(r.IntN(2*reach+1) - reach), float64(r.IntN(2*reach+1) - reach), side, side}.zoom(size)
	if r.Float64() < 0.5 {
		m = m.Then(pixel.Mirror(from))
	}
	w.Map = m.Fixed()
	return w
}

// padCrop is the crop at (dx, dy) output pixels from the centre of the padded image, which may have been mirrored.
func padCrop(from, size, dx, dy int, mirror, reflect bool) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	m := pixel.Shift(float64(dx), float64(dy)).Then(pixel.Scale(from, from, size, size))
	if mirror {
		m = m.Then(pixel.Mirror(from))
	}
	if w.Map, w.Border = m.Fixed(), pixel.Fill; reflect {
		w.Border = pixel.Reflect
	}
	return w
}

// drawCourse is the reference's training transform: Scale(144), flip, RandomColor(.15), RandomRotate(15), RandomSizedCrop,
// composed into one map. The reference interpolates two or three times, each time in a way drawn anew; here pixels
// are interpolated once, in the way that is drawn last.
func drawCourse(r *data.Rand, from, size int) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	flip := r.Float64() < 0.5
	w.Steps |= pixel.Gain
	for c := range w.Gain {
		w.Gain[c] = uint16(math.RoundToEven((0.85 + 0.3*r.Float64()) * pixel.GainOne))
	}
	// From here on in the order of pixels: from the scaled image to the output.
	scaled := from * courseSide / data.ImageSize
	side := scaled
	degrees := 30*r.Float64() - 15
	turn := pixel.Affine{A: 1, E: 1}
	if math.Abs(degrees) > 1 {
		angle := degrees * math.Pi / 180
		fw, _ := largestUpright(float64(scaled), float64(scaled), angle)
		side = int(fw)
		edge := float64((scaled - side) / 2)
		turn = pixel.Shift(edge, edge).Then(pixel.Rotate(angle, scaled, scaled))
	}
	m := randomSizedCrop(r, side, side).zoom(size).Then(turn)
	if flip {
		m = m.Then(pixel.Mirror(scaled))
	}
	w.Map = m.Then(pixel.Scale(from, from, scaled, scaled)).Fixed()
	w.Interpolation = pixel.Interpolation(r.IntN(3))
	return w
}
