package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// fab is the targeted Fast Adaptive Boundary attack (Croce & Hein, "Minimally distorted Adversarial
// Examples with a Fast Adaptive Boundary Attack", 2020). It steps to the linearised decision
// boundary of each target class, with a bias towards the clean image. A sample finishes at its
// first adversarial iterate within eps; the distance is not minimised further.
type fab struct {
	ball       ball
	steps      int
	restarts   int
	numTargets int
}

// Constants of the paper, section 3.
const (
	fabAlpha = .1   // maximum bias towards the clean image
	fabEta   = 1.05 // overshoot factor
	fabBeta  = .9   // fraction of the perturbation that the backward step keeps
)

func newTargetedFAB(o Options) Attack {
	return fab{ball: ball{o.Norm, o.Eps}, steps: o.Steps, restarts: max(o.Restarts, 1), numTargets: max(o.Classes, 1)}
}

func targetedFABCost(o Options) Cost {
	steps := max(o.Classes, 1) * max(o.Restarts, 1) * o.Steps
	return Cost{Forwards: 2 + steps, Gradients: steps}
}

// Perturb implements Attack.
func (a fab) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, Untargeted, a.run)
}

// run tries every target class and restart on the samples that are not fooled yet, and returns the
// resulting images.
func (a fab) run(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	defer result.free()
	logits := bs.forward(s, bs.x)
	remaining := slices.DeleteFunc(indexRange(len(bs.labels)), func(i int) bool { return s.Err() == nil && bs.isFooled(i, logits[i]) })
	for rank := 1; s.Err() == nil && rank <= min(a.numTargets, len(logits[0])-1); rank++ {
		bs.guideClasses = wrongClassAtRank(logits, bs.labels, rank)
		for restart := 0; restart < a.restarts && len(remaining) > 0 && s.Err() == nil; restart++ {
			c := s.Child()
			st := &fabState{fab: a, activeSet: newActiveSet(c, bs, remaining, &result)}
			st.runRestart(c, restart, rank)
			remaining = st.activeRows
			st.free()
			c.Close()
		}
	}
	return result.release(s, bs)
}

// fabState is the state of one restart for one target rank.
type fabState struct {
	fab
	activeSet
}

// runRestart attacks the active samples. The first restart starts at the clean images, later ones
// at a random point within eps/2.
func (st *fabState) runRestart(c *ops.Scope, restart, rank int) {
	if restart == 0 {
		st.x.set(c, st.active.x)
	} else {
		half := st.ball
		half.eps /= 2
		st.x.set(c, half.randomStart(c, st.active.x, st.active.drawStart(c, rank*1000+restart)))
	}
	for step := 0; step < st.steps && len(st.activeRows) > 0 && c.Err() == nil; step++ {
		d := c.Child()
		st.takeStep(d)
		d.Close()
	}
}

// takeStep performs one step. Samples that it fools within eps are finished; those that it fools
// beyond eps step back towards the clean image.
func (st *fabState) takeStep(s *ops.Scope) {
	x := st.x.tensor
	x0 := st.active.x
	eval := st.active.lossAndGrad(s, x, logitGap(classTensor(s, st.active.labels), classTensor(s, st.active.guideClasses)))
	w, offset := rescaleHyperplane(s, eval.grad, s.Reshape(eval.loss, int64(len(st.activeRows)), 1, 1, 1))
	d1 := st.projectOntoHyperplane(s, x, w, offset)
	// The offset of the same hyperplane at the clean image: the logit gap there if the network were
	// linear.
	offsetAtClean := s.Add(offset, s.SumKeep(s.Mul(w, s.Sub(x0, x)), imageDims...))
	d2 := st.projectOntoHyperplane(s, x0, w, offsetAtClean)

	a1 := s.Clamp(st.ball.normOf(s, d1), 1e-8, math.Inf(1))
	a2 := s.Clamp(st.ball.normOf(s, d2), 1e-8, math.Inf(1))
	alpha := s.Clamp(s.Div(a1, s.Add(a1, a2)), 0, fabAlpha)
	from := s.Mul(s.Add(x, s.Scale(d1, fabEta)), s.Offset(s.Scale(alpha, -1), 1))
	pull := s.Mul(s.Add(x0, s.Scale(d2, fabEta)), alpha)
	x = s.Clamp(s.Add(from, pull), 0, 1)
	st.x.set(s, x)

	logits := st.active.forward(s, x)
	if s.Err() != nil {
		return
	}
	distance := st.ball.distance(s, x, x0)
	var finished, remaining []int
	backwardScale := make([]float64, 0, len(st.activeRows))
	anyCrossed := false
	for i, row := range logits {
		crossed := st.active.isFooled(i, row)
		if crossed && distance[i] <= st.ball.eps {
			finished = append(finished, i)
			continue
		}
		remaining = append(remaining, i)
		if crossed {
			backwardScale = append(backwardScale, fabBeta)
			anyCrossed = true
		} else {
			backwardScale = append(backwardScale, 1)
		}
	}

	st.removeFooled(s, finished, remaining)
	if anyCrossed && len(remaining) > 0 {
		x = st.x.tensor
		x0 = st.active.x
		st.x.set(s, s.Add(x0, s.Mul(s.Sub(x, x0), perImageTensor(s, backwardScale, dtypeOf(x)))))
	}
}

// rescaleHyperplane scales the hyperplane offset + w d = 0, for w [N C H W] and offset [N 1 1 1],
// so that the largest |w| is 1 at any logit scale. To keep offset finite, it is clamped to a value
// that no perturbation within [0, 1] can cancel.
func rescaleHyperplane(s *ops.Scope, w, offset torch.Tensor) (torch.Tensor, torch.Tensor) {
	scale := maxAbs(s, w)
	limit := 2 * valuesPerImage(w)
	return safeDivide(s, w, scale), s.Clamp(safeDivide(s, offset, scale), -limit, limit)
}

// fabNewtonIterations bounds the iterations of projectOntoHyperplane. Its function is concave and
// piecewise linear, so Newton's method reaches the root exactly in a few steps.
const fabNewtonIterations = 30

// projectOntoHyperplane returns the smallest perturbation d with offset + w d = 0 and x + d in
// [0, 1], for w [N C H W] and offset [N 1 1 1]. If there is none, it returns the d that comes closest
// to the hyperplane.
//
// Each value moves against the sign of w offset, by min(lambda, room) in l-infinity and by
// min(lambda |w|, room) in l2, where room is its distance to the bound of [0, 1]. Newton's method
// finds the lambda with sum |w| |d| = |offset|; the left side is increasing, concave and piecewise
// linear in lambda. For l1, see minimalL1Step.
func (a fab) projectOntoHyperplane(s *ops.Scope, x, w, offset torch.Tensor) torch.Tensor {
	return s.Run(func(s *ops.Scope) torch.Tensor {
		direction := s.Mul(s.Sign(w), s.Scale(s.Sign(offset), -1))
		zero := s.Scale(x, 0)
		room := s.Where(s.Less(zero, direction), s.Offset(s.Scale(x, -1), 1), s.Where(s.Less(direction, zero), x, zero))
		required := s.Abs(offset)
		weight := s.Abs(w)
		if a.ball.norm == L1 {
			return s.Mul(direction, minimalL1Step(s, weight, room, required))
		}

		speed := weight
		if a.ball.norm == Linf {
			speed = s.Offset(zero, 1)
		}
		rate := s.Mul(weight, speed) // derivative of each term of the sum with respect to lambda
		var lambda ownedTensor
		defer lambda.free()
		lambda.set(s, s.Scale(required, 0))

		for range fabNewtonIterations {
			c := s.Child()
			unsaturated := c.Less(c.Mul(speed, lambda.tensor), room)
			residual := c.Sub(required, c.SumKeep(c.Mul(weight, c.Minimum(c.Mul(speed, lambda.tensor), room)), imageDims...))
			slope := c.SumKeep(c.Where(unsaturated, rate, zero), imageDims...)
			step := c.Clamp(safeDivide(c, residual, slope), 0, 1e30)
			zeroStep := c.Scale(slope, 0)
			step = c.Where(c.Less(zeroStep, slope), step, zeroStep) // no step if all values are at their bounds
			lambda.set(c, c.Add(lambda.tensor, step))
			largestStep := c.Item(c.Largest(c.Sub(step, c.Scale(lambda.tensor, 1e-6)), 0, 1, 2, 3))
			c.Close()
			if largestStep <= 0 || s.Err() != nil {
				break
			}
		}
		return s.Mul(direction, s.Minimum(s.Mul(speed, lambda.tensor), room))
	})
}
