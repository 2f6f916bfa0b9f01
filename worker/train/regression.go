package train

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N images, D features, K classes.

// The constants are for centred features of unit mean squared norm. model/DESIGN.md has the comparisons.
const (
	probeIterations = 250  // of each of the two fits
	probePenalty    = 0.5  // times half the squared distance from the discriminant, against the summed loss
	probeBias       = 0.25 // the constant feature; the smaller, the more the bias is penalised
	probeShrinkage  = 3    // times the mean variance, added to the diagonal of the within-class covariance
)

// regression is a problem of multinomial logistic regression.
type regression struct {
	x       torch.Tensor // [N D]
	targets torch.Tensor // [N K], one-hot
	weights torch.Tensor // [N 1], with a sum of 1
	bias    bool
	// smoothing is the label smoothing of the fine-tuning that follows; 0 leaves the logits as they are fitted.
	smoothing float64
}

// fitLinear returns the weight [K D] and the bias [K] or an undefined tensor. It is logistic regression whose L2 penalty is centred on a
// linear discriminant, which is the better classifier when there are fewer images than features. The features are scaled as a whole, so
// that one penalty suits every network; a scale for each was less accurate.
func fitLinear(s *ops.Scope, p regression, beat func()) (weight, bias torch.Tensor) {
	if s.Err() != nil {
		return weight, bias
	}
	n, d, k := p.x.Shape()[0], p.x.Shape()[1], p.targets.Shape()[1]
	mean, constant := s.Zeros(ops.Float32, d), 0.0
	if p.bias {
		mean, constant = s.Mean(p.x, 0), probeBias
	}
	p.x = s.Sub(p.x, mean)
	scale := math.Sqrt(float64(n)) / max(frobenius(s, p.x), 1e-12)
	p.x = s.Scale(p.x, scale)
	prior := s.Zeros(ops.Float32, k, d+1)
	if p.bias { // a discriminant needs one
		prior = discriminant(s, p, beat)
	}
	x := s.Call("constant_pad_nd", p.x, []int64{0, 1}, constant)
	weighted := s.Mul(x, p.weights)
	w := descend(s, convex{prior, probePenalty / float64(n), frobenius(s, s.MatMul(s.Call("t", x), weighted)) / 2, func(c *ops.Scope, w torch.Tensor) torch.Tensor {
		return c.MatMul(c.Call("t", c.Sub(c.Softmax(c.Linear(x, w, torch.Tensor{}), 1), p.targets)), weighted)
	}}, beat)
	if p.smoothing > 0 {
		w = s.Scale(w, temper(s, s.Linear(x, w, torch.Tensor{}), p))
	}
	if weight = s.Contiguous(s.Scale(s.Narrow(w, 1, 0, d), scale)); p.bias {
		bias = s.Sub(s.Scale(s.Call("select.int", w, 1, d), constant), s.MatMul(weight, mean))
	}
	return weight, bias
}

// temper returns the factor, at most 1, with which logits [N K] minimise the smoothed loss. With larger logits, fine-tuning would first
// shrink them, by distorting the features.
func temper(s *ops.Scope, logits torch.Tensor, p regression) float64 {
	if s.Err() != nil {
		return 1
	}
	targets := s.Offset(s.Scale(p.targets, 1-p.smoothing), p.smoothing/float64(p.targets.Shape()[1]))
	low, high := 0.0, 1.0
	for range 10 { // the loss is convex in the factor
		c, middle := s.Child(), (low+high)/2
		slopes := c.Mul(c.Mul(c.Sub(c.Softmax(c.Scale(logits, middle), 1), targets), logits), p.weights)
		if c.Item(c.Sum(c.To(c.Sum(slopes, 1), ops.Float64))) > 0 {
			high = middle
		} else {
			low = middle
		}
		s.Fail(c.Err())
		c.Close()
	}
	return high
}

// discriminant is linear discriminant analysis with shrinkage, as [K D+1]; the last column is the weight of the constant feature.
func discriminant(s *ops.Scope, p regression, beat func()) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	n, d, k := p.x.Shape()[0], p.x.Shape()[1], p.targets.Shape()[1]
	members := s.Call("t", s.Mul(p.targets, p.weights))
	mass := s.SumKeep(members, 1) // [K 1]; 0 for a class without images
	means := s.Div(s.MatMul(members, p.x), s.Clamp(mass, 1e-20, 1))
	within := s.Sub(p.x, s.MatMul(p.targets, means))
	weighted := s.Mul(within, p.weights)
	w := descend(s, convex{s.Zeros(ops.Float32, k, d), probeShrinkage / float64(d), frobenius(s, s.MatMul(s.Call("t", within), weighted)), func(c *ops.Scope, w torch.Tensor) torch.Tensor {
		return c.Sub(c.MatMul(c.Call("t", c.Linear(within, w, torch.Tensor{})), weighted), means)
	}}, beat)
	// The logits are overconfident, the more so the fewer images estimate each mean.
	w = s.Scale(w, 0.6*float64(n)/float64(n+8*k))
	bias := s.Sub(s.Log(s.Offset(s.Scale(mass, float64(k)), 0.5*float64(k)/float64(n))), s.Scale(s.SumKeep(s.Mul(w, means), 1), 0.5))
	return s.Concat(1, w, s.Scale(bias, 1/probeBias))
}

// convex is a function f(w) + penalty |w - centre|² / 2.
type convex struct {
	centre    torch.Tensor
	penalty   float64
	curvature float64                                     // bounds that of f
	gradient  func(*ops.Scope, torch.Tensor) torch.Tensor // of f
}

// descend minimises f by Nesterov's accelerated gradient descent, which needs only deterministic matrix products.
func descend(s *ops.Scope, f convex, beat func()) torch.Tensor {
	step := 1 / (f.curvature + f.penalty)
	root := math.Sqrt(step * f.penalty)
	c := s.Child()
	defer c.Close()
	w, ahead := f.centre, f.centre
	for range probeIterations {
		next := c.Sub(ahead, c.Scale(c.Add(f.gradient(c, ahead), c.Scale(c.Sub(ahead, f.centre), f.penalty)), step))
		w, ahead = next, c.Add(next, c.Scale(c.Sub(next, w), (1-root)/(1+root)))
		c.Tidy(w, ahead)
		beat()
	}
	s.Fail(c.Err())
	return s.Share(w)
}

// frobenius is the norm of a matrix. It bounds the largest eigenvalue.
func frobenius(s *ops.Scope, t torch.Tensor) float64 {
	return math.Sqrt(s.Item(s.Sum(s.To(s.Sum(s.Mul(t, t), 1), ops.Float64))))
}
