package measure

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/data/input"
	"mp/job"
	"mp/model"
	"mp/ops"
)

// Legend: N images, C channels, S size.

// Channels returns the bytes [N S S C] of RGB images whose three channels are equal if C is 1.
func Channels(rgb []byte, channels int) []byte {
	if channels == 3 {
		return rgb
	}
	gray := make([]byte, len(rgb)/3)
	for i := range gray {
		gray[i] = rgb[3*i]
	}
	return gray
}

// Pixels returns images [N C S S] in [0, 1], channels last, of RGB bytes [N S S 3].
func Pixels(s *ops.Scope, rgb []byte, in input.Spec, d ops.DType) torch.Tensor {
	size := int64(in.Size)
	bytes := s.To(ops.From(s, Channels(rgb, in.Channels), int64(len(rgb))/(3*size*size), size, size, int64(in.Channels)), d)
	return s.Permute(s.Div(bytes, ops.From(s, []float32{255}, 1)), 0, 3, 1, 2)
}

// Net returns a model as a differentiable function of images in [0, 1] with some channels and any size, which it converts to the
// model's own input. precision is one of job's, or FP64.
func Net(m *model.Model, in input.Spec, channels int, precision string) *attack.Net {
	n := &attack.Net{Mean: in.Mean, Std: in.Std}
	if precision == job.BF16 {
		n.DType = ops.BFloat16
	} else if precision == job.FP16 {
		n.DType = ops.Float16
	}
	if channels != in.Channels {
		n.Mean, n.Std = in.Mean[:1], in.Std[:1]
	}
	n.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
		if s.Err() != nil {
			return torch.Tensor{}
		}
		perChannel := func(v ...float64) torch.Tensor { return s.To(ops.From(s, v, 1, 3, 1, 1), z.Dtype()) }
		size := int(z.Shape()[3])
		switch {
		case channels > in.Channels: // luma; the weights sum to 1, so it commutes with normalisation, as resizing does
			z = s.Reshape(s.Sum(s.Mul(z, perChannel(.299, .587, .114)), 1), -1, 1, int64(size), int64(size))
		case channels < in.Channels:
			z = s.Div(s.Sub(s.Offset(s.Scale(z, in.Std[0]), in.Mean[0]), perChannel(in.Mean...)), perChannel(in.Std...))
		}
		if size != in.Size && s.Err() == nil {
			w := s.To(ops.From(s, resizeWeights(size, in.Size), int64(in.Size), int64(size)), z.Dtype())
			z = s.ChannelsLast(s.MatMul(s.MatMul(w, z), s.Permute(w, 1, 0)))
		}
		return m.Forward(s, z, model.Mode{})
	}
	return n
}

// resizeWeights returns the matrix [to from] of antialiased bilinear resizing along one axis, as Pillow defines it.
func resizeWeights(from, to int) []float64 {
	scale := float64(from) / float64(to)
	weights := make([]float64, to*from)
	for i := range to {
		row, sum := weights[i*from:(i+1)*from], 0.
		for j := range row {
			row[j] = max(0, 1-math.Abs(float64(j)+.5-(float64(i)+.5)*scale)/max(scale, 1))
			sum += row[j]
		}
		for j := range row {
			row[j] /= sum
		}
	}
	return weights
}

// Quantise returns an adversarial image [C S S] with the 256 levels of an image file. clean is the original, RGB bytes [S S 3]. Where
// rounding would leave the order's eps-ball, the perturbation is reduced until it does not.
func (o Order) Quantise(clean []byte, adversarial []float32) []float32 {
	pixels, out := len(clean)/3, make([]float32, len(adversarial))
	const slack = 1e-4 // of one level: eps is rounded too
	budget, limit := 255*o.Options.Eps+slack, 255.
	if o.Attack == "course" || o.Attack == "nfgsm" || o.Attack == attack.Patch || o.Options.Eps == 0 { // eps is no bound on their pixel values
		budget = math.Inf(1)
	} else if o.Options.Norm == attack.Linf {
		limit = math.Floor(budget)
	}
	fits := func(scale float64) bool {
		var l1, l2 float64
		for i, v := range adversarial {
			before := float64(clean[3*(i%pixels)+i/pixels])
			delta := min(max(math.Round(before+scale*(255*min(max(float64(v), 0), 1)-before))-before, -limit), limit)
			out[i], l1, l2 = float32(before+delta)/255, l1+math.Abs(delta), l2+delta*delta
		}
		return (o.Options.Norm != attack.L1 || l1 <= budget) && (o.Options.Norm != attack.L2 || math.Sqrt(l2) <= budget)
	}
	if !fits(1) {
		low, high := 0., 1.
		for range 12 {
			if middle := (low + high) / 2; fits(middle) {
				low = middle
			} else {
				high = middle
			}
		}
		fits(low)
	}
	return out
}
