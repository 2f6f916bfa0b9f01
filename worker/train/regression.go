package train

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// The functions of this file call onProgress in each iteration, to show that the worker is not
// stalled.

// Settings of the linear probe. They assume centered features with a mean squared norm of 1.
// model/DESIGN.md compares alternatives.
const (
	probeIterations = 250  // for each of the two fits
	probePenalty    = 0.5  // weight of half the squared distance from the discriminant, relative to the summed loss
	probeBias       = 0.25 // value of the constant feature; a smaller one penalizes the bias more
	probeShrinkage  = 3    // multiple of the mean variance that is added to the within-class covariance's diagonal
)

// regression is a multinomial logistic regression problem.
type regression struct {
	x       torch.Tensor // [N D]
	targets torch.Tensor // [N K], one-hot
	weights torch.Tensor // [N 1], summing to 1
	hasBias bool
	// smoothing is the label smoothing of the fine-tuning that follows. If it is 0, the logits are not rescaled.
	smoothing float64
}

// fitLinear returns the weight [K D] and the bias [K], which is undefined without hasBias.
//
// It fits a logistic regression whose L2 penalty is centered on a linear discriminant, the better classifier when there
// are fewer images than features. All features share one scale, so that one penalty suits every model. Per-feature scales
// were less accurate.
func fitLinear(s *ops.Scope, p regression, onProgress func()) (weight, bias torch.Tensor) {
	if s.Err() != nil {
		return weight, bias
	}
	n := p.x.Shape()[0]
	d := p.x.Shape()[1]
	k := p.targets.Shape()[1]
	mean := s.Zeros(ops.Float32, d)
	constant := 0.0
	if p.hasBias {
		mean = s.Mean(p.x, 0)
		constant = probeBias
	}
	p.x = s.Sub(p.x, mean)
	scale := math.Sqrt(float64(n)) / max(frobeniusNorm(s, p.x), 1e-12)
	p.x = s.Scale(p.x, scale)
	prior := s.Zeros(ops.Float32, k, d+1)
	if p.hasBias { // A discriminant needs a bias.
		prior = fitDiscriminant(s, p, onProgress)
	}
	x := s.Call("constant_pad_nd", p.x, []int64{0, 1}, constant)
	weighted := s.Mul(x, p.weights)
	w := minimize(s, convexObjective{
		center:    prior,
		penalty:   probePenalty / float64(n),
		curvature: frobeniusNorm(s, s.MatMul(s.Call("t", x), weighted)) / 2,
		gradient: func(c *ops.Scope, w torch.Tensor) torch.Tensor {
			residuals := c.Sub(c.Softmax(c.Linear(x, w, torch.Tensor{}), 1), p.targets)
			return c.MatMul(c.Call("t", residuals), weighted)
		},
	}, onProgress)
	if p.smoothing > 0 {
		w = s.Scale(w, fitLogitScale(s, s.Linear(x, w, torch.Tensor{}), p))
	}
	weight = s.Contiguous(s.Scale(s.Narrow(w, 1, 0, d), scale))
	if p.hasBias {
		bias = s.Sub(s.Scale(s.Call("select.int", w, 1, d), constant), s.MatMul(weight, mean))
	}
	return weight, bias
}

// fitLogitScale returns the factor, at most 1, for logits [N K] that minimizes the label-smoothed loss. Without it,
// fine-tuning would first shrink the logits by distorting the features.
func fitLogitScale(s *ops.Scope, logits torch.Tensor, p regression) float64 {
	if s.Err() != nil {
		return 1
	}
	targets := s.Offset(s.Scale(p.targets, 1-p.smoothing), p.smoothing/float64(p.targets.Shape()[1]))
	low := 0.0
	high := 1.0
	for range 10 { // The loss is convex in the factor, so bisect on its derivative.
		c := s.Child()
		middle := (low + high) / 2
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

// fitDiscriminant performs linear discriminant analysis with shrinkage. The result is [K D+1], and its last column is the
// weight of the constant feature.
func fitDiscriminant(s *ops.Scope, p regression, onProgress func()) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	n := p.x.Shape()[0]
	d := p.x.Shape()[1]
	k := p.targets.Shape()[1]
	members := s.Call("t", s.Mul(p.targets, p.weights))
	mass := s.SumKeep(members, 1) // [K 1]; 0 for a class without images
	means := s.Div(s.MatMul(members, p.x), s.Clamp(mass, 1e-20, 1))
	within := s.Sub(p.x, s.MatMul(p.targets, means))
	weighted := s.Mul(within, p.weights)
	w := minimize(s, convexObjective{
		center:    s.Zeros(ops.Float32, k, d),
		penalty:   probeShrinkage / float64(d),
		curvature: frobeniusNorm(s, s.MatMul(s.Call("t", within), weighted)),
		gradient: func(c *ops.Scope, w torch.Tensor) torch.Tensor {
			return c.Sub(c.MatMul(c.Call("t", c.Linear(within, w, torch.Tensor{})), weighted), means)
		},
	}, onProgress)
	// The logits are overconfident, especially if each mean is estimated from few images.
	w = s.Scale(w, 0.6*float64(n)/float64(n+8*k))
	logPrior := s.Log(s.Offset(s.Scale(mass, float64(k)), 0.5*float64(k)/float64(n)))
	bias := s.Sub(logPrior, s.Scale(s.SumKeep(s.Mul(w, means), 1), 0.5))
	return s.Concat(1, w, s.Scale(bias, 1/probeBias))
}

// convexObjective is f(w) + penalty |w - center|² / 2 for a convex f.
type convexObjective struct {
	center    torch.Tensor
	penalty   float64
	curvature float64                                     // upper bound on the curvature of f
	gradient  func(*ops.Scope, torch.Tensor) torch.Tensor // of f
}

// minimize returns the w that minimizes f, by Nesterov's accelerated gradient descent, which needs
// only deterministic matrix products.
func minimize(s *ops.Scope, f convexObjective, onProgress func()) torch.Tensor {
	step := 1 / (f.curvature + f.penalty)
	root := math.Sqrt(step * f.penalty)
	momentum := (1 - root) / (1 + root)
	c := s.Child()
	defer c.Close()
	w := f.center
	lookahead := f.center
	for range probeIterations {
		gradient := c.Add(f.gradient(c, lookahead), c.Scale(c.Sub(lookahead, f.center), f.penalty))
		next := c.Sub(lookahead, c.Scale(gradient, step))
		lookahead = c.Add(next, c.Scale(c.Sub(next, w), momentum))
		w = next
		c.FreeExcept(w, lookahead)
		onProgress()
	}
	s.Fail(c.Err())
	return s.Share(w)
}

// frobeniusNorm returns the Frobenius norm of a matrix, an upper bound on its largest eigenvalue.
func frobeniusNorm(s *ops.Scope, t torch.Tensor) float64 {
	return math.Sqrt(s.Item(s.Sum(s.To(s.Sum(s.Mul(t, t), 1), ops.Float64))))
}
