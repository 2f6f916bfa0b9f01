package augment

import (
	"math"

	"mp/data"
	"mp/ops/pixel"
)

// variation is a set of modern augmentations, done in the order of its fields.
type variation struct {
	leastArea, ratio float64 // of random resized crops
	jitter           jitter
	trivial          bool // TrivialAugment
}

// bestVariation is for runs of any length: it varies scale and light, and shows nothing from outside the image.
func bestVariation() variation {
	return variation{leastArea: 0.35, ratio: 4. / 3, jitter: jitter{0.2, 0.2, 0.2, 0}}
}

// strongVariation is for runs long enough to overfit that.
func strongVariation() variation {
	return variation{leastArea: 0.25, ratio: 4. / 3, jitter: jitter{0.2, 0.2, 0.2, 0.02}, trivial: true}
}

// meanRGB fills areas without pixels: it is the mean that the reference normalises with, so they are 0 in the network's
// input.
func meanRGB() [3]uint8 { return [3]uint8{124, 116, 104} }

func (v variation) draw(r *data.Rand, from, size int) pixel.Warp {
	w := pixel.IdentityOf(from, size)
	m := resizedCrop(r, float64(from), v.leastArea, v.ratio).zoom(size)
	if r.Float64() < 0.5 {
		m = m.Then(pixel.Mirror(from))
	}
	light := v.jitter.draw(r)
	if v.trivial {
		m = trivial(r, size, &w, &light).Then(m)
	}
	w.Map = m.Fixed()
	light.apply(&w)
	return w
}

// erase draws a rectangle of 2 to 20 % of the output, its sides 1 : 1 to 1 : 3.3 either way round, and fills it with the mean
// colour (Zhong et al., "Random erasing data augmentation", 2020).
func erase(r *data.Rand, size int, w *pixel.Warp) {
	area := float64(size*size) * (0.02 + 0.18*r.Float64())
	stretch := math.Sqrt(1 + 2.3*r.Float64())
	bw, bh := math.Sqrt(area)*stretch, math.Sqrt(area)/stretch
	if r.Float64() < 0.5 {
		bw, bh = bh, bw
	}
	iw, ih := min(int(bw+0.5), size), min(int(bh+0.5), size)
	x, y := r.IntN(size-iw+1), r.IntN(size-ih+1)
	w.Steps |= pixel.EraseArea
	w.Erase = pixel.Box{X0: int16(x), Y0: int16(y), X1: int16(x + iw), Y1: int16(y + ih)}
	w.EraseRGB = meanRGB()
}

// operation is one of TrivialAugment and RandAugment. The order is that of TrivialAugment's draws.
type operation int

const (
	invert operation = iota // in TrivialAugment: no change
	shearX
	shearY
	translateX
	translateY
	rotate
	brightness
	contrast
	saturation
	sharpness
	posterize
	solarize
	autocontrast
	equalize
	solarizeAdd // only in RandAugment
	operations
)

// trivial draws one of fourteen operations and its strength (Müller and Hutter, "TrivialAugment", 2021, with the ranges of its table
// for RandAugment).
func trivial(r *data.Rand, size int, w *pixel.Warp, light *light) pixel.Affine {
	op, strength := operation(r.IntN(int(solarizeAdd))), 2*r.Float64()-1
	switch op {
	case posterize:
		w.Tone, w.ToneLevel = pixel.Posterize, uint8(4+r.IntN(5))
	case solarize:
		w.Tone, w.ToneLevel = pixel.Solarize, uint8(r.IntN(256))
	}
	return op.apply(strength, float64(size-1)/2, size, w, light)
}

// apply does the operations that both methods define alike, with a strength of -1 to 1. Geometry is returned as a map from the output to the
// cropped image, with grey outside the record; a shear leaves row or column centre in place. Colour is left in light or w.
func (op operation) apply(strength, centre float64, size int, w *pixel.Warp, light *light) pixel.Affine {
	side, enhance := float64(size), 1+0.9*strength
	if op >= shearX && op <= rotate {
		w.Border, w.Fill = pixel.Fill, meanRGB()
	}
	switch op {
	case shearX:
		return pixel.Affine{A: 1, B: 0.3 * strength, C: -0.3 * strength * centre, E: 1}
	case shearY:
		return pixel.Affine{A: 1, D: 0.3 * strength, F: -0.3 * strength * centre, E: 1}
	case translateX:
		return pixel.Shift(0.25*strength*side, 0)
	case translateY:
		return pixel.Shift(0, 0.25*strength*side)
	case rotate:
		return pixel.Rotate(strength*math.Pi/6, size, size)
	case brightness:
		light.brightness *= enhance
	case contrast:
		light.contrast *= enhance
	case saturation:
		light.saturation *= enhance
	case sharpness:
		w.Steps |= pixel.Sharpen
		w.Sharpness = int32(math.RoundToEven(enhance * pixel.SharpenOne))
	case autocontrast:
		w.Tone = pixel.Autocontrast
	case equalize:
		w.Tone = pixel.Equalize
	}
	return pixel.Affine{A: 1, E: 1}
}
