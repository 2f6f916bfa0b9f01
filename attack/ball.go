package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ball limits how far an image may be changed. Results are also within [0, 1].
type ball struct {
	norm Norm
	eps  float64
}

// images are the dimensions of one image in a batch.
var images = []int64{1, 2, 3}

// start returns a random point of the ball around x0, in l2 and l1 of uniform distance.
func (b ball) start(s *ops.Scope, x0 torch.Tensor, keys []uint64, restart int) torch.Tensor {
	k := drawn(keys, drawStart, restart, 0)
	if b.norm == Linf {
		return s.Clamp(s.Add(x0, s.Scale(s.Uniform(x0, s.Keys(k)), b.eps)), 0, 1)
	}
	far := make([]float64, len(keys))
	for i, key := range drawn(keys, drawLength, restart, 0) {
		far[i] = b.eps * (&stream{key: key}).float()
	}
	way := s.Normal(x0, s.Keys(k))
	if b.norm == L1 {
		way = divide(s, way, b.size(s, way))
	} else {
		way = unit(s, way)
	}
	d := s.Mul(way, perImage(s, far, x0.Dtype()))
	return s.Clamp(s.Add(x0, d), 0, 1)
}

// step goes alpha along the gradient from x and returns into the ball around x0.
func (b ball) step(s *ops.Scope, x, grad, x0 torch.Tensor, alpha float64) torch.Tensor {
	if b.norm == Linf {
		return s.SignStep(x, grad, x0, alpha, ops.SignBall{Eps: b.eps, Lo: 0, Hi: 1})
	}
	return b.project(s, s.Add(x, s.Scale(unit(s, grad), alpha)), x0)
}

// steepest returns the direction of steepest ascent, of size 1 in l-infinity or l2.
func (b ball) steepest(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	if b.norm == Linf {
		return s.Sign(grad)
	}
	return unit(s, grad)
}

// project returns the point of the ball around x0 that x is moved to.
func (b ball) project(s *ops.Scope, x, x0 torch.Tensor) torch.Tensor {
	if b.norm == L1 {
		return b.sparsest(s, x, x0)
	}
	d := s.Sub(x, x0)
	if b.norm == Linf {
		d = s.Clamp(d, -b.eps, b.eps)
	} else {
		over := s.Scale(length(s, d), 1/b.eps)
		d = s.Div(d, s.Clamp(over, 1, 1e30))
	}
	return s.Clamp(s.Add(x0, d), 0, 1)
}

// distance returns how far each image of x lies from x0: N numbers.
func (b ball) distance(s *ops.Scope, x, x0 torch.Tensor) []float64 {
	return ops.Values[float64](s, b.size(s, s.Sub(x, x0)))
}

// size is the norm of each change [N 1 1 1].
func (b ball) size(s *ops.Scope, d torch.Tensor) torch.Tensor {
	switch b.norm {
	case Linf:
		return peak(s, d)
	case L1:
		return s.SumKeep(s.Abs(d), images...)
	}
	return length(s, d)
}

// length returns the Euclidean length of each image [N 1 1 1].
func length(s *ops.Scope, d torch.Tensor) torch.Tensor {
	return s.Sqrt(s.SumKeep(s.Mul(d, d), images...))
}

// peak returns the largest magnitude in each image [N 1 1 1]; NaN where it has a NaN.
func peak(s *ops.Scope, d torch.Tensor) torch.Tensor { return s.Largest(s.Abs(d), images...) }

// rescaled returns d with the largest magnitude of each image at 1, so that sums and squares neither underflow nor overflow.
func rescaled(s *ops.Scope, d torch.Tensor) torch.Tensor { return divide(s, d, peak(s, d)) }

// unit returns d with each image at length 1, an image of zeros as it is.
func unit(s *ops.Scope, d torch.Tensor) torch.Tensor {
	d = rescaled(s, d)
	return divide(s, d, length(s, d))
}

// divide returns a / b, and a where b is 0. Adding a small constant to b instead would swamp gradients and logits that are smaller still.
func divide(s *ops.Scope, a, b torch.Tensor) torch.Tensor {
	return s.Div(a, s.Call("masked_fill.Scalar", b, s.Call("eq.Scalar", b, 0.), 1.))
}

// perImage returns one number an image as [N 1 1 1].
func perImage(s *ops.Scope, v []float64, d ops.DType) torch.Tensor {
	return s.To(ops.From(s, v, int64(len(v)), 1, 1, 1), d)
}
