package attack

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Static is an attack in a form that a CUDA graph can capture: everything that
// varies between batches is a tensor, and nothing is read back from a GPU. It is therefore
// untargeted, has no restarts and never stops early.
//
// In l-infinity staticAscent produces the same images as the attack from New. staticAPGD is the
// training variant (Singh et al., "Revisiting Adversarial Training for ImageNet", 2023): it takes
// its start and initial step size from the options, and ignores whether a sample is fooled.
type Static struct {
	// KeepBest returns each sample's iterate of highest loss, the start included, instead of the last. It costs one more forward pass.
	KeepBest bool

	ascent ascent
	start  Start
	isAPGD bool
}

// StaticBatch is the input of a Static attack.
type StaticBatch struct {
	X              torch.Tensor // [N C H W] in [0, 1]
	Labels         torch.Tensor // int64 [N]
	Keys           torch.Tensor // int64 [N], from StartKeys
	EpsAndStepSize torch.Tensor // float64 [2], from Static.EpsAndStepSize of an attack that differs at most in Eps and StepSize

	// Soft [N K], if defined, holds the soft targets of mixed images. The attack then maximises
	// their cross-entropy with label smoothing Smoothing, regardless of its configured loss.
	Soft      torch.Tensor
	Smoothing float64
}

// NewStatic validates o and returns the static form of the named attack.
func NewStatic(name string, o Options) (*Static, error) {
	general, err := New(name, o)
	if err != nil {
		return nil, err
	}
	a, ok := general.(ascent)
	if !ok {
		a = ascentFromOptions(o)
	}

	form := propertiesOf(name).static
	hasStaticForm := form == staticAscent || form == staticAPGD
	supportedLoss := o.Loss == CrossEntropy || o.Loss == KL
	supportedObjective := o.Norm != L1 && o.Goal == Untargeted && supportedLoss
	singleFullRun := !a.earlyStop && a.restarts <= 1 && a.eot <= 1
	if !hasStaticForm || !supportedObjective || !singleFullRun {
		return nil, fmt.Errorf("%s: %w: these options cannot be captured in a CUDA graph", name, ErrConfig)
	}
	return &Static{ascent: a, start: o.Start, isAPGD: form == staticAPGD}, nil
}

// EpsAndStepSize returns eps and the step size.
func (a *Static) EpsAndStepSize() []float64 { return []float64{a.ascent.ball.eps, a.ascent.stepSize} }

// StartKeys derives the keys of the random start from the per-sample keys that Keys returns.
func StartKeys(keys []uint64) []uint64 { return deriveKeys(keys, streamStart, 0, 0) }

// Perturb attacks a batch, like Attack.Perturb. Only X and GradientPeak of the result are
// meaningful.
func (a *Static) Perturb(ctx context.Context, s *ops.Scope, v Victim, b StaticBatch) (Result, error) {
	if err := s.Err(); err != nil {
		return Result{}, err
	}
	batch := Batch{X: b.X, Labels: make([]int64, b.Labels.Shape()[0])} // batchState needs only the number of labels
	return runOnBatch(ctx, s, v, batch, Untargeted, func(s *ops.Scope, bs *batchState) torch.Tensor {
		sizes := s.To(b.EpsAndStepSize, dtypeOf(bs.x))
		st := &staticState{Static: a, clean: bs.x, eps: s.Narrow(sizes, 0, 0, 1), stepSize: s.Narrow(sizes, 0, 1, 1)}
		defer st.free()
		st.x.set(s, s.Run(func(c *ops.Scope) torch.Tensor { return st.initialPoint(c, b.Keys) }))
		lossFn := a.selectLoss(s, bs, b)
		for i := range a.ascent.steps {
			c := s.Child()
			eval := bs.lossAndGrad(c, st.x.tensor, lossFn)
			if a.isAPGD {
				st.stepAPGD(c, eval, i)
			} else {
				if a.KeepBest {
					st.updateBest(c, eval.loss)
				}
				st.x.set(c, st.stepPGD(c, eval.grad))
			}
			c.Close()
		}
		if !a.KeepBest {
			return s.Share(st.x.tensor)
		}
		s.NoGrad(func() { st.updateBest(s, lossFn(s, v.Logits(s, st.x.tensor))) })
		return s.Share(st.bestX.tensor)
	})
}

// selectLoss returns the loss to maximise for b.
func (a *Static) selectLoss(s *ops.Scope, bs *batchState, b StaticBatch) lossFunc {
	switch {
	case ops.Defined(b.Soft):
		return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
			z := atLeastFloat32(s, logits)
			return s.CrossEntropy(z, s.To(b.Soft, dtypeOf(z)), b.Smoothing, ops.ReduceNone)
		}
	case a.ascent.loss == KL:
		return a.ascent.selectLoss(s, bs)
	}
	return deviceCrossEntropy(b.Labels)
}

// staticState is the state of one call of Static.Perturb.
type staticState struct {
	*Static
	clean         torch.Tensor
	eps, stepSize torch.Tensor // [1]
	x             ownedTensor
	bestX         ownedTensor
	bestLoss      ownedTensor // [N 1 1 1]: the loss at bestX
	staticAPGDState
}

func (st *staticState) free() {
	tensors := []*ownedTensor{&st.x, &st.bestX, &st.bestLoss, &st.prevX, &st.bestGrad, &st.adaptiveStep, &st.prevLoss, &st.rises, &st.checkedLoss}
	for _, h := range tensors {
		h.free()
	}
}

// initialPoint returns the first iterate.
func (st *staticState) initialPoint(s *ops.Scope, keys torch.Tensor) torch.Tensor {
	var d torch.Tensor
	x := st.clean
	l2 := st.ascent.ball.norm == L2
	switch {
	case st.ascent.unbounded:
		d = s.Mul(s.Uniform(x, keys), s.Scale(st.eps, 2))
	case st.start == StartClean:
		return x
	case st.start == StartUniform && l2: // the distance is uniform and uses separate keys
		distance := s.Abs(s.Uniform(s.Zeros(dtypeOf(x), keys.Shape()[0], 1, 1, 1), s.Call("bitwise_not", keys)))
		d = s.Mul(scaleToUnitL2(s, s.Normal(x, keys)), s.Mul(distance, st.eps))
	case st.start == StartUniform:
		d = s.Mul(s.Uniform(x, keys), st.eps)
	case l2:
		return st.project(s, s.Add(x, s.Scale(s.Normal(x, keys), normalStartStd)))
	default:
		d = s.Call("clamp.Tensor", s.Sub(s.Add(x, s.Scale(s.Normal(x, keys), normalStartStd)), x), s.Scale(st.eps, -1), st.eps)
	}
	return s.Clamp(s.Add(st.clean, d), 0, 1)
}

// stepPGD returns the iterate after one PGD step.
func (st *staticState) stepPGD(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	switch {
	case st.ascent.unbounded:
		return s.Clamp(st.moveAlong(s, grad, st.stepSize), 0, 1)
	case st.ascent.ball.norm == Linf && s.Device().IsCPU(): // fused: a single pass over memory
		return s.SignStep(st.x.tensor, grad, st.clean, s.Item(st.stepSize), ops.SignBall{Eps: s.Item(st.eps), Hi: 1})
	}
	return st.project(s, st.moveAlong(s, grad, st.stepSize))
}

// moveAlong returns the iterate moved by size in the direction of steepest ascent.
func (st *staticState) moveAlong(s *ops.Scope, grad, size torch.Tensor) torch.Tensor {
	return s.Add(st.x.tensor, s.Mul(st.ascent.ball.ascentDirection(s, grad), size))
}

// project is ball.project for a radius on the device.
func (st *staticState) project(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if st.ascent.ball.norm == Linf {
		return s.Clamp(s.Call("clamp.Tensor", x, s.Sub(st.clean, st.eps), s.Add(st.clean, st.eps)), 0, 1)
	}
	d := s.Sub(x, st.clean)
	return s.Clamp(s.Add(st.clean, s.Div(d, s.Clamp(s.Div(l2Norm(s, d), st.eps), 1, 1e30))), 0, 1)
}

// updateBest records the current iterate for the samples whose loss [N] is their highest so far. It
// returns a mask [N 1 1 1] of these samples, which is undefined on the first call.
func (st *staticState) updateBest(s *ops.Scope, loss torch.Tensor) (better torch.Tensor) {
	loss = s.Reshape(loss, -1, 1, 1, 1)
	if ops.Defined(st.bestLoss.tensor) {
		better = s.Less(st.bestLoss.tensor, loss)
	}
	st.bestX.setWhere(s, better, st.x.tensor)
	st.bestLoss.setWhere(s, better, loss)
	return better
}

// staticAPGDState is the additional state of Auto-PGD. It follows the rules of apgdState, but
// selects samples with masks on the device instead of index lists.
type staticAPGDState struct {
	prevX, bestGrad ownedTensor // the previous iterate; the gradient at bestX

	// [N 1 1 1] each:
	adaptiveStep ownedTensor // step size
	prevLoss     ownedTensor // the previous step's loss
	rises        ownedTensor // number of steps that increased the loss since the last step-size check
	checkedLoss  ownedTensor // best loss at the last check; minus infinity if that check halved the step size

	interval, since int // steps between two checks; steps since the last check
}

// stepAPGD performs step i of Auto-PGD. eval is the evaluation at the current iterate.
func (st *staticState) stepAPGD(s *ops.Scope, eval evaluation, i int) {
	grad := eval.grad
	loss := s.Reshape(eval.loss, -1, 1, 1, 1)
	st.bestGrad.setWhere(s, st.updateBest(s, eval.loss), s.Share(grad))
	if i == 0 {
		zero := s.Call("zeros_like", loss)
		st.interval = firstCheckInterval(st.ascent.steps)
		st.adaptiveStep.set(s, st.stepSize)
		st.checkedLoss.set(s, s.Offset(zero, math.Inf(-1)))
		st.prevLoss.set(s, s.Share(zero)) // the reference implementation compares the first loss with 0
		st.rises.set(s, zero)
	} else {
		st.rises.set(s, s.Add(st.rises.tensor, s.Less(st.prevLoss.tensor, loss)))
		st.prevLoss.set(s, loss)
		st.since++
		if st.since == st.interval {
			grad = st.checkProgress(s, grad)
		}
	}

	next := st.project(s, st.moveAlong(s, grad, st.adaptiveStep.tensor))
	if i > 0 {
		next = st.project(s, withMomentum(s, st.prevX.tensor, st.x.tensor, next, apgdMomentum))
	}
	st.prevX.set(s, st.x.tensor)
	st.x.set(s, next)
}

// checkProgress halves the step size of samples whose loss has not increased enough, and resets
// them to their best iterate. It returns the gradient at the resulting iterate.
func (st *staticState) checkProgress(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	tooFewRises := s.Call("le.Scalar", st.rises.tensor, apgdRho*float64(st.interval))
	stalled := s.Call("le.Tensor", st.bestLoss.tensor, st.checkedLoss.tensor)
	halve := s.Call("logical_or", tooFewRises, stalled)
	st.checkedLoss.set(s, s.Call("masked_fill.Scalar", st.bestLoss.tensor, halve, math.Inf(-1)))
	st.adaptiveStep.setWhere(s, halve, s.Scale(st.adaptiveStep.tensor, .5))
	st.x.setWhere(s, halve, st.bestX.tensor)
	st.rises.set(s, s.Call("zeros_like", st.rises.tensor))
	st.interval = nextCheckInterval(st.interval, st.ascent.steps)
	st.since = 0
	return s.Where(halve, st.bestGrad.tensor, grad)
}
