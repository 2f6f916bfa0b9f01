package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ball is the set of allowed perturbations: those with a norm of at most eps. Its methods also clip
// images to [0, 1].
type ball struct {
	norm Norm
	eps  float64
}

// imageDims are the dimensions C, H and W of a batch [N C H W].
var imageDims = []int64{1, 2, 3}

// startDraws holds the random numbers of a restart, on the device.
type startDraws struct {
	keys      torch.Tensor // int64 [N]
	fractions torch.Tensor // float64 [N], uniform in [0, 1)
}

// startNumbers returns the values of the startDraws of a restart.
func (bs *batchState) startNumbers(restart int) (keys []uint64, fractions []float64) {
	for _, key := range deriveKeys(bs.keys, streamDistance, restart, 0) {
		fractions = append(fractions, (&generator{key: key}).float())
	}
	return deriveKeys(bs.keys, streamStart, restart, 0), fractions
}

// drawStart copies the random numbers of a restart to the device.
func (bs *batchState) drawStart(s *ops.Scope, restart int) startDraws {
	keys, fractions := bs.startNumbers(restart)
	return startDraws{s.Keys(keys), ops.From(s, fractions, int64(len(fractions)))}
}

// randomStart returns a random point of the ball around x0. In l2 and l1 its distance from x0 is
// uniformly distributed.
func (b ball) randomStart(s *ops.Scope, x0 torch.Tensor, draws startDraws) torch.Tensor {
	if b.norm == Linf {
		return s.Clamp(s.Add(x0, s.Scale(s.Uniform(x0, draws.keys), b.eps)), 0, 1)
	}
	direction := s.Normal(x0, draws.keys)
	if b.norm == L1 {
		direction = safeDivide(s, direction, b.normOf(s, direction))
	} else {
		direction = scaleToUnitL2(s, direction)
	}
	distances := s.To(s.Reshape(s.Scale(draws.fractions, b.eps), -1, 1, 1, 1), dtypeOf(x0))
	return s.Clamp(s.Add(x0, s.Mul(direction, distances)), 0, 1)
}

// step moves x by alpha in the direction of steepest ascent and projects it onto the ball around
// x0.
func (b ball) step(s *ops.Scope, x, grad, x0 torch.Tensor, alpha float64) torch.Tensor {
	if b.norm == Linf {
		return s.SignStep(x, grad, x0, alpha, ops.SignBall{Eps: b.eps, Lo: 0, Hi: 1})
	}
	return b.project(s, s.Add(x, s.Scale(scaleToUnitL2(s, grad), alpha)), x0)
}

// ascentDirection returns the direction of steepest ascent, with unit l-infinity or l2 norm.
func (b ball) ascentDirection(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	if b.norm == Linf {
		return s.Sign(grad)
	}
	return scaleToUnitL2(s, grad)
}

// project projects x onto the ball around x0.
func (b ball) project(s *ops.Scope, x, x0 torch.Tensor) torch.Tensor {
	if b.norm == L1 {
		return b.projectL1(s, x, x0)
	}
	d := s.Sub(x, x0)
	if b.norm == Linf {
		d = s.Clamp(d, -b.eps, b.eps)
	} else {
		ratio := s.Scale(l2Norm(s, d), 1/b.eps)
		d = s.Div(d, s.Clamp(ratio, 1, 1e30))
	}
	return s.Clamp(s.Add(x0, d), 0, 1)
}

// distance returns the distance of each image of x from x0, in the ball's norm.
func (b ball) distance(s *ops.Scope, x, x0 torch.Tensor) []float64 {
	return ops.Values[float64](s, b.normOf(s, s.Sub(x, x0)))
}

// normOf returns the norm [N 1 1 1] of each perturbation in d.
func (b ball) normOf(s *ops.Scope, d torch.Tensor) torch.Tensor {
	switch b.norm {
	case Linf:
		return maxAbs(s, d)
	case L1:
		return s.SumKeep(s.Abs(d), imageDims...)
	}
	return l2Norm(s, d)
}

// l2Norm returns the Euclidean norm [N 1 1 1] of each image.
func l2Norm(s *ops.Scope, d torch.Tensor) torch.Tensor {
	return s.Sqrt(s.SumKeep(s.Mul(d, d), imageDims...))
}

// maxAbs returns the largest absolute value [N 1 1 1] of each image, or NaN if the image contains
// one.
func maxAbs(s *ops.Scope, d torch.Tensor) torch.Tensor { return s.Largest(s.Abs(d), imageDims...) }

// scaleToUnitMax scales each image to a largest absolute value of 1, so that sums and squares
// neither underflow nor overflow.
func scaleToUnitMax(s *ops.Scope, d torch.Tensor) torch.Tensor { return safeDivide(s, d, maxAbs(s, d)) }

// scaleToUnitL2 scales each image to an l2 norm of 1. An all-zero image is unchanged.
func scaleToUnitL2(s *ops.Scope, d torch.Tensor) torch.Tensor {
	d = scaleToUnitMax(s, d)
	return safeDivide(s, d, l2Norm(s, d))
}

// safeDivide returns a / b, or a where b is 0. Adding an epsilon to b instead would dominate very
// small gradients and logits.
func safeDivide(s *ops.Scope, a, b torch.Tensor) torch.Tensor {
	return s.Div(a, s.Call("masked_fill.Scalar", b, s.Call("eq.Scalar", b, 0.), 1.))
}

// perImageTensor converts one value per image to a tensor [N 1 1 1].
func perImageTensor(s *ops.Scope, v []float64, d ops.DType) torch.Tensor {
	return s.To(ops.From(s, v, int64(len(v)), 1, 1, 1), d)
}
