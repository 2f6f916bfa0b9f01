package measure

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/data/input"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// Legend: N images, C channels, S size.

// SelectChannels converts RGB values [N S S 3] to [N S S C]. For one channel, the three input
// channels must be equal.
func SelectChannels[T any](rgb []T, channels int) []T {
	if channels == 3 {
		return rgb
	}
	gray := make([]T, len(rgb)/3)
	for i := range gray {
		gray[i] = rgb[3*i]
	}
	return gray
}

// Tensor returns the images [N C S S] in [0, 1], channels last.
func (b Batch) Tensor(s *ops.Scope, in input.Spec, d ops.DType) torch.Tensor {
	values := b.encode(in.Channels)
	return b.decode(s, ops.From(s, values, int64(len(values))), in, d)
}

// encode returns the bytes of the N S S C values to upload.
func (b Batch) encode(channels int) []byte {
	if b.Exact != nil {
		return ops.BytesOf(SelectChannels(b.Exact, channels))
	}
	return SelectChannels(b.Pixels, channels)
}

// decode is Tensor for the result of encode on the device.
func (b Batch) decode(s *ops.Scope, values torch.Tensor, in input.Spec, d ops.DType) torch.Tensor {
	if b.Exact != nil {
		values = s.ViewAs(values, ops.Float32)
	}
	x := s.To(s.Reshape(values, -1, int64(in.Size), int64(in.Size), int64(in.Channels)), d)
	if b.Exact == nil {
		x = s.Div(x, s.To(ops.Constant(s, []float64{255}, 1), ops.Float32))
	}
	return s.Permute(x, 0, 3, 1, 2)
}

// Net returns m as a victim for images in [0, 1] of any size with the given number of channels. It
// converts them differentiably to the model's input format. precision is FP64 or one of package
// job's.
func Net(m *model.Model, in input.Spec, channels int, precision string) *attack.Net {
	return netInMode(m, model.Mode{}, in, channels, precision)
}

func netInMode(m *model.Model, mode model.Mode, in input.Spec, channels int, precision string) *attack.Net {
	n := &attack.Net{Mean: in.Mean, Std: in.Std}
	if precision == job.BF16 {
		n.DType = ops.BFloat16
	} else if precision == job.FP16 {
		n.DType = ops.Float16
	}
	if channels != in.Channels {
		n.Mean = in.Mean[:1]
		n.Std = in.Std[:1]
	}
	n.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor {
		if s.Err() != nil {
			return torch.Tensor{}
		}
		perChannel := func(v ...float64) torch.Tensor { return s.To(ops.Constant(s, v, 1, 3, 1, 1), z.Dtype()) }
		size := int(z.Shape()[3])
		switch {
		case channels > in.Channels: // luma; the weights sum to 1, so it commutes with normalisation, as resizing does
			z = s.Reshape(s.Sum(s.Mul(z, perChannel(.299, .587, .114)), 1), -1, 1, int64(size), int64(size))
		case channels < in.Channels:
			z = s.Div(s.Sub(s.Offset(s.Scale(z, in.Std[0]), in.Mean[0]), perChannel(in.Mean...)), perChannel(in.Std...))
		}
		if size != in.Size && s.Err() == nil {
			w := s.To(ops.Constant(s, resizeWeights(size, in.Size, input.Bilinear), int64(in.Size), int64(size)), z.Dtype())
			z = s.ChannelsLast(s.MatMul(s.MatMul(w, z), s.Permute(w, 1, 0)))
		}
		return m.Forward(s, z, mode)
	}
	return n
}

// epsInLevels returns the largest norm of a perturbation in 8-bit levels, which may be infinite.
func (o Config) epsInLevels() float64 {
	if attack.MayLeavePixelBall(o.Attack) || o.Options.Eps == 0 {
		return math.Inf(1)
	}
	const slack = 1e-4 // because eps is rounded too
	return 255*o.Options.Eps + slack
}

// MaxLevels returns by how many 8-bit levels Quantize can change a value.
func (o Config) MaxLevels() float64 { return min(math.Floor(o.epsInLevels()), 255) }

// Quantize rounds an adversarial image [C S S] to the 256 levels of an image file. clean is the
// original, as RGB bytes [S S 3]. If rounding would leave the eps ball, it scales the perturbation
// down until the result fits.
func (o Config) Quantize(clean []byte, adversarial []float32) []float32 {
	pixels := len(clean) / 3
	out := make([]float32, len(adversarial))
	budget := o.epsInLevels()
	limit := 255.
	if o.Options.Norm == attack.Linf {
		limit = o.MaxLevels()
	}

	// fits writes the image with its perturbation multiplied by scale to out, and reports whether
	// it is within the budget.
	fits := func(scale float64) bool {
		var l1, l2 float64
		for i, v := range adversarial {
			original := float64(clean[3*(i%pixels)+i/pixels])
			clipped := min(max(float64(v), 0), 1)
			level := math.Round(original + scale*(255*clipped-original))
			delta := min(max(level-original, -limit), limit)
			out[i] = float32(original+delta) / 255
			l1 += math.Abs(delta)
			l2 += delta * delta
		}
		switch o.Options.Norm {
		case attack.L1:
			return l1 <= budget
		case attack.L2:
			return math.Sqrt(l2) <= budget
		}
		return true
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
