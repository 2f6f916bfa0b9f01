package attack

import (
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Static is pgd, fgsm-rs or nfgsm in the form that a CUDA graph can capture: everything that differs between batches is a tensor, and nothing
// is read from a GPU. So it is untargeted, in l-infinity, with one start, and gives every sample all steps. Its images are those of New's attack.
type Static struct {
	ascent ascent
	start  Start
}

// StaticBatch is what a Static attacks.
type StaticBatch struct {
	X      torch.Tensor // [N C H W] in [0, 1]
	Labels torch.Tensor // int64 [N]
	Keys   torch.Tensor // int64 [N], from StartKeys
	Sizes  torch.Tensor // float64 [2], from Sizes of an attack that differs from this one at most in Eps and StepSize
}

// NewStatic makes the attack called name.
func NewStatic(name string, o Options) (*Static, error) {
	made, err := New(name, o)
	if err != nil {
		return nil, err
	}
	a, _ := made.(ascent)
	if name != "pgd" && name != "fgsm-rs" && name != "nfgsm" || o.Norm != Linf || o.Goal != Untargeted || o.Loss == DLR || a.leave || a.restarts > 1 || a.eot > 1 {
		return nil, fmt.Errorf("%s: %w: these options cannot be captured in a CUDA graph", name, ErrConfig)
	}
	return &Static{ascent: a, start: o.Start}, nil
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
		eps, step := s.Narrow(sizes, 0, 0, 1), s.Narrow(sizes, 0, 1, 1)
		var x slot
		defer x.free()
		x.set(s, s.Run(func(c *ops.Scope) torch.Tensor { return a.begin(c, r.x, b.Keys, eps) }))
		score := classLoss(b.Labels, a.ascent.plain)
		if a.ascent.loss == KL {
			score = a.ascent.scorer(s, r)
		}
		for range a.ascent.steps {
			c := s.Child()
			grad := r.look(c, x.t, score).grad
			switch {
			case a.ascent.unbounded:
				x.set(c, c.Clamp(c.Add(x.t, c.Mul(c.Sign(grad), step)), 0, 1))
			case c.Device().IsCPU(): // one pass over memory
				x.set(c, c.SignStep(x.t, grad, r.x, c.Item(step), ops.SignBall{Eps: c.Item(eps), Hi: 1}))
			default:
				moved := c.Add(x.t, c.Mul(c.Sign(grad), step))
				x.set(c, c.Clamp(c.Call("clamp.Tensor", moved, c.Sub(r.x, eps), c.Add(r.x, eps)), 0, 1))
			}
			c.Close()
		}
		return s.Share(x.t)
	})
}

// begin returns the start around x.
func (a *Static) begin(s *ops.Scope, x, keys, eps torch.Tensor) torch.Tensor {
	var d torch.Tensor
	switch {
	case a.ascent.unbounded:
		d = s.Mul(s.Uniform(x, keys), s.Scale(eps, 2))
	case a.start == StartUniform:
		d = s.Mul(s.Uniform(x, keys), eps)
	case a.start == StartNormal:
		d = s.Call("clamp.Tensor", s.Sub(s.Add(x, s.Scale(s.Normal(x, keys), nearby)), x), s.Scale(eps, -1), eps)
	default:
		return x
	}
	return s.Clamp(s.Add(x, d), 0, 1)
}
