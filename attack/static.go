package attack

import (
	"context"
	"fmt"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Static is pgd, fgsm-rs, nfgsm or apgd-ce in the form that a CUDA graph can capture: everything that differs between batches is a tensor, and
// nothing is read from a GPU. So it is untargeted, with one start, and gives every sample all steps. In l-infinity the images of the first three
// are those of New's attack. apgd-ce is the training variant (Singh et al., "Revisiting Adversarial Training for ImageNet", 2023): it takes
// its start and first step size from the options, and ignores whether a sample is fooled.
type Static struct {
	// KeepBest returns each sample's iterate of highest loss, the start included, instead of the last. It costs one more forward pass.
	KeepBest bool

	ascent ascent
	start  Start
	auto   bool // Auto-PGD
}

// StaticBatch is what a Static attacks.
type StaticBatch struct {
	X      torch.Tensor // [N C H W] in [0, 1]
	Labels torch.Tensor // int64 [N]
	Keys   torch.Tensor // int64 [N], from StartKeys
	Sizes  torch.Tensor // float64 [2], from Sizes of an attack that differs from this one at most in Eps and StepSize

	// Soft [N K], if defined, are the targets of mixed images. The attack then maximises their cross-entropy with label smoothing
	// Smoothing, whatever its own loss is.
	Soft      torch.Tensor
	Smoothing float64
}

// NewStatic makes the attack called name.
func NewStatic(name string, o Options) (*Static, error) {
	made, err := New(name, o)
	if err != nil {
		return nil, err
	}
	a, ok := made.(ascent)
	if !ok {
		a = ascentOf(o)
	}
	if !slices.Contains([]string{"pgd", "fgsm-rs", "nfgsm", "apgd-ce"}, name) || o.Norm == L1 || o.Goal != Untargeted || o.Loss == DLR || a.leave || a.restarts > 1 || a.eot > 1 {
		return nil, fmt.Errorf("%s: %w: these options cannot be captured in a CUDA graph", name, ErrConfig)
	}
	return &Static{ascent: a, start: o.Start, auto: name == "apgd-ce"}, nil
}

// Sizes returns eps and the step size.
func (a *Static) Sizes() []float64 { return []float64{a.ascent.ball.eps, a.ascent.step} }

// StartKeys derives the keys of the random start from those of Keys.
func StartKeys(keys []uint64) []uint64 { return drawn(keys, drawStart, 0, 0) }

// Perturb is Attack's. The result has X and GradientPeak.
func (a *Static) Perturb(ctx context.Context, s *ops.Scope, v Victim, b StaticBatch) (Result, error) {
	if err := s.Err(); err != nil {
		return Result{}, err
	}
	counted := Batch{X: b.X, Labels: make([]int64, b.Labels.Shape()[0])} // a round needs only their number
	return perturb(ctx, s, v, counted, Untargeted, func(s *ops.Scope, r *round) torch.Tensor {
		sizes := s.To(b.Sizes, dtypeOf(r.x))
		k := &staticClimb{Static: a, clean: r.x, eps: s.Narrow(sizes, 0, 0, 1), step: s.Narrow(sizes, 0, 1, 1)}
		defer k.free()
		k.x.set(s, s.Run(func(c *ops.Scope) torch.Tensor { return k.begin(c, b.Keys) }))
		score := a.scorer(s, r, b)
		for i := range a.ascent.steps {
			c := s.Child()
			at := r.look(c, k.x.t, score)
			if a.auto {
				k.adapt(c, at, i)
			} else {
				if a.KeepBest {
					k.note(c, at.score)
				}
				k.x.set(c, k.advance(c, at.grad))
			}
			c.Close()
		}
		if !a.KeepBest {
			return s.Share(k.x.t)
		}
		s.NoGrad(func() { k.note(s, score(s, v.Logits(s, k.x.t))) })
		return s.Share(k.bestX.t)
	})
}

func (a *Static) scorer(s *ops.Scope, r *round, b StaticBatch) scorer {
	switch {
	case ops.Defined(b.Soft):
		return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
			z := wide(s, logits)
			return s.CrossEntropy(z, s.To(b.Soft, dtypeOf(z)), b.Smoothing, ops.ReduceNone)
		}
	case a.ascent.loss == KL:
		return a.ascent.scorer(s, r)
	}
	return classLoss(b.Labels, a.ascent.plain)
}

// staticClimb is a Static attack under way.
type staticClimb struct {
	*Static
	clean     torch.Tensor
	eps, step torch.Tensor // [1]
	x         slot
	bestX     slot
	best      slot // [N 1 1 1]: the loss at bestX
	adaptive       // of Auto-PGD
}

func (k *staticClimb) free() {
	for _, h := range []*slot{&k.x, &k.bestX, &k.best, &k.old, &k.bestGrad, &k.size, &k.last, &k.rises, &k.stalledAt} {
		h.free()
	}
}

// begin returns the start.
func (k *staticClimb) begin(s *ops.Scope, keys torch.Tensor) torch.Tensor {
	var d torch.Tensor
	switch x, l2 := k.clean, k.ascent.ball.norm == L2; {
	case k.ascent.unbounded:
		d = s.Mul(s.Uniform(x, keys), s.Scale(k.eps, 2))
	case k.start == StartClean:
		return x
	case k.start == StartUniform && l2: // at a uniform distance, which has keys of its own
		far := s.Abs(s.Uniform(s.Zeros(dtypeOf(x), keys.Shape()[0], 1, 1, 1), s.Call("bitwise_not", keys)))
		d = s.Mul(unit(s, s.Normal(x, keys)), s.Mul(far, k.eps))
	case k.start == StartUniform:
		d = s.Mul(s.Uniform(x, keys), k.eps)
	case l2:
		return k.project(s, s.Add(x, s.Scale(s.Normal(x, keys), nearby)))
	default:
		d = s.Call("clamp.Tensor", s.Sub(s.Add(x, s.Scale(s.Normal(x, keys), nearby)), x), s.Scale(k.eps, -1), k.eps)
	}
	return s.Clamp(s.Add(k.clean, d), 0, 1)
}

// advance returns the iterate after a step of PGD.
func (k *staticClimb) advance(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	switch {
	case k.ascent.unbounded:
		return s.Clamp(k.along(s, grad, k.step), 0, 1)
	case k.ascent.ball.norm == Linf && s.Device().IsCPU(): // one pass over memory
		return s.SignStep(k.x.t, grad, k.clean, s.Item(k.step), ops.SignBall{Eps: s.Item(k.eps), Hi: 1})
	}
	return k.project(s, k.along(s, grad, k.step))
}

// along returns the iterate moved by size in the direction of steepest ascent.
func (k *staticClimb) along(s *ops.Scope, grad, size torch.Tensor) torch.Tensor {
	return s.Add(k.x.t, s.Mul(k.ascent.ball.steepest(s, grad), size))
}

// project is ball.project for a radius on the device.
func (k *staticClimb) project(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if k.ascent.ball.norm == Linf {
		return s.Clamp(s.Call("clamp.Tensor", x, s.Sub(k.clean, k.eps), s.Add(k.clean, k.eps)), 0, 1)
	}
	d := s.Sub(x, k.clean)
	return s.Clamp(s.Add(k.clean, s.Div(d, s.Clamp(s.Div(length(s, d), k.eps), 1, 1e30))), 0, 1)
}

// note keeps the iterate of the samples whose loss [N] is their highest so far. It returns which they are [N 1 1 1], undefined at the start.
func (k *staticClimb) note(s *ops.Scope, loss torch.Tensor) (better torch.Tensor) {
	loss = s.Reshape(s.Call("detach", loss), -1, 1, 1, 1)
	if ops.Defined(k.best.t) {
		better = s.Less(k.best.t, loss)
	}
	k.bestX.setWhere(s, better, k.x.t)
	k.best.setWhere(s, better, loss)
	return better
}

// adaptive is the state of Auto-PGD. It has the rules of apgdClimb, with masks on the device for its lists of samples.
type adaptive struct {
	old, bestGrad slot // the previous iterate; the gradient at bestX

	// [N 1 1 1] each:
	size      slot // of a step
	last      slot // the previous step's loss
	rises     slot // steps since the last review at which the loss rose
	stalledAt slot // the best loss at the last review; minus infinity if that halved the step

	period, since int // steps between two reviews, and since the last
}

// adapt goes step i of Auto-PGD from the iterate at which at was computed.
func (k *staticClimb) adapt(s *ops.Scope, at sight, i int) {
	grad, loss := at.grad, s.Reshape(s.Call("detach", at.score), -1, 1, 1, 1)
	k.bestGrad.setWhere(s, k.note(s, at.score), s.Share(grad))
	if i == 0 {
		zero := s.Call("zeros_like", loss)
		k.period = firstPeriod(k.ascent.steps)
		k.size.set(s, k.step)
		k.stalledAt.set(s, s.Offset(zero, math.Inf(-1)))
		k.last.set(s, s.Share(zero)) // as in grows
		k.rises.set(s, zero)
	} else {
		k.rises.set(s, s.Add(k.rises.t, s.Less(k.last.t, loss)))
		k.last.set(s, loss)
		if k.since++; k.since == k.period {
			grad = k.review(s, grad)
		}
	}
	next := k.project(s, k.along(s, grad, k.size.t))
	if x := k.x.t; i > 0 {
		next = k.project(s, withMomentum(s, k.old.t, x, next, apgdMomentum))
	}
	k.old.set(s, k.x.t)
	k.x.set(s, next)
}

// review halves the steps of samples whose loss has not grown enough, and returns them to their best iterate. It returns the gradient there.
func (k *staticClimb) review(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	halve := s.Call("logical_or", s.Call("le.Scalar", k.rises.t, apgdRho*float64(k.period)), s.Call("le.Tensor", k.best.t, k.stalledAt.t))
	k.stalledAt.set(s, s.Call("masked_fill.Scalar", k.best.t, halve, math.Inf(-1)))
	k.size.setWhere(s, halve, s.Scale(k.size.t, .5))
	k.x.setWhere(s, halve, k.bestX.t)
	k.rises.set(s, s.Call("zeros_like", k.rises.t))
	k.period, k.since = nextPeriod(k.period, k.ascent.steps), 0
	return s.Where(halve, k.bestGrad.t, grad)
}
