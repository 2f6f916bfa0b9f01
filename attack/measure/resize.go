package measure

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/input"
	"mp/ops"
)

// ResizeOriginals applies the resize and centre crop of in to square images x [N C S S] in [0, 1]. It computes what
// Pillow does, but differentiably and without rounding to 8 bits.
func ResizeOriginals(s *ops.Scope, x torch.Tensor, in input.Spec) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	from := int(x.Shape()[3])
	margin := in.ShortSide() - in.Size
	first := int(math.RoundToEven(float64(margin) / 2))
	if in.Preprocessor == input.Transformers && in.Canonical().Fit == "" {
		first = margin / 2
	}
	weights := resizeWeights(from, in.ShortSide(), in.Interpolation)[first*from : (first+in.Size)*from]
	w := s.To(ops.Constant(s, weights, int64(in.Size), int64(from)), x.Dtype())
	clip := func(t torch.Tensor) torch.Tensor {
		if in.Interpolation == input.Bicubic { // the only filter that overshoots
			return s.Clamp(t, 0, 1)
		}
		return t
	}
	return s.ChannelsLast(clip(s.MatMul(w, clip(s.MatMul(x, s.Permute(w, 1, 0))))))
}

// resizeWeights returns the matrix [to from] of antialiased resizing along one axis, as Pillow defines it. Random
// interpolation is bilinear.
func resizeWeights(from, to int, interpolation string) []float64 {
	scale := float64(from) / float64(to)
	weights := make([]float64, to*from)
	if interpolation == input.Nearest {
		// The position is accumulated, since Pillow's rounding errors decide between two pixels.
		position := scale / 2
		for i := range to {
			weights[i*from+min(int(position), from-1)] = 1
			position += scale
		}
		return weights
	}

	filter := func(distance float64) float64 { return max(0, 1-distance) }
	if interpolation == input.Bicubic {
		filter = cubicFilter
	}
	for i := range to {
		row := weights[i*from : (i+1)*from]
		sum := 0.
		for j := range row {
			row[j] = filter(math.Abs(float64(j)+.5-(float64(i)+.5)*scale) / max(scale, 1))
			sum += row[j]
		}
		for j := range row {
			row[j] /= sum
		}
	}
	return weights
}

// cubicFilter is Keys' cubic convolution kernel with a = -0.5, at a distance d.
func cubicFilter(d float64) float64 {
	switch {
	case d < 1:
		return (1.5*d-2.5)*d*d + 1
	case d < 2:
		return -.5 * (d - 1) * (d - 2) * (d - 2)
	}
	return 0
}
