package attack

import (
	"context"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// cw is the l2 attack of Carlini & Wagner ("Towards Evaluating the Robustness of Neural Networks",
// 2017). It minimises |delta|² + c margin with Adam in tanh space, with a binary search for each
// sample's c. It returns the closest adversarial image if that is within eps, and otherwise the
// clean image.
//
// c is divided by the norm of the margin's gradient at the clean image, so that a few search steps
// cover the same distances at any logit scale.
type cw struct {
	ball     ball
	steps    int
	lr       float64 // Adam's learning rate
	searches int     // binary search steps for c
	goal     Goal
}

func newCW(o Options) Attack {
	lr := .01
	if o.StepSize > 0 {
		lr = o.StepSize
	}
	return cw{ball: ball{L2, o.Eps}, steps: o.Steps, lr: lr, searches: max(o.Restarts, 1), goal: o.Goal}
}

// Perturb implements Attack.
func (a cw) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, a.goal, a.run)
}

// cwSearch is the state of one sample's binary search for c.
type cwSearch struct {
	c, lo, hi float64 // hi is 0 until an adversarial image is found
	succeeded bool    // the current c produced an adversarial image
	cost      float64 // objective at the last early-stopping check
	stalled   bool    // the objective has stopped decreasing for the current c
	distance  float64 // of the closest adversarial image so far
}

// run performs the binary search for c and returns the resulting images.
func (a cw) run(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	defer result.free()
	n := len(bs.labels)
	logits := bs.forward(s, bs.x)
	if s.Err() != nil {
		return torch.Tensor{}
	}

	state := make([]cwSearch, n)
	var rows []int
	for i := range state {
		state[i] = cwSearch{c: 1, distance: math.Inf(1), cost: math.Inf(1)}
		if !bs.isFooled(i, logits[i]) {
			rows = append(rows, i)
		}
	}
	if len(rows) == 0 {
		return result.release(s, bs)
	}

	active := bs.subset(s, rows)
	defer active.free()
	activeState := gather(state, rows)
	var nearest resultBuffer // indexed by the rows of active
	defer nearest.free()
	slope := active.lossAndGrad(s, active.x, a.marginLoss(active)).grad
	slope = s.SumKeep(s.Mul(slope, scaleToUnitL2(s, slope)), imageDims...) // l2 norm, computed without squares that could underflow

	for range a.searches {
		if s.Err() != nil {
			break
		}
		d := s.Child()
		a.optimize(d, active, slope, activeState, &nearest)
		d.Close()
		for i := range activeState {
			q := &activeState[i]
			if q.succeeded {
				q.hi = q.c
			} else {
				q.lo = q.c
			}
			if q.hi > 0 {
				q.c = (q.lo + q.hi) / 2
			} else {
				q.c *= 10
			}
			q.succeeded = false
			q.stalled = false
			q.cost = math.Inf(1)
		}
	}

	var kept []int
	for i, q := range activeState {
		if q.distance <= a.ball.eps {
			kept = append(kept, i)
		}
	}
	if len(kept) > 0 && s.Err() == nil {
		result.store(s, bs, gather(rows, kept), selectRows(s, nearest.tensor, kept))
	}
	return result.release(s, bs)
}

const (
	adamBeta1, adamBeta2, adamEps = .9, .999, 1e-8

	tanhLimit       = 1 - 1e-6 // keeps atanh finite for pixels at 0 and 1
	maxCostGradient = 1e18     // Adam squares the gradient in float32
)

// optimize runs Adam with each sample's current c, and stores adversarial images that are closer
// than the earlier ones in nearest. slope [N 1 1 1] is the norm of the margin's gradient at the
// clean images. It also updates state, and returns early once all samples have stalled.
func (a cw) optimize(s *ops.Scope, bs *batchState, slope torch.Tensor, state []cwSearch, nearest *resultBuffer) {
	weights := make([]float64, len(state))
	for i, q := range state {
		weights[i] = q.c
	}
	c := safeDivide(s, perImageTensor(s, weights, dtypeOf(bs.x)), slope)

	var w, m, v ownedTensor
	defer func() {
		w.free()
		m.free()
		v.free()
	}()
	w.set(s, s.Atanh(s.Scale(s.Offset(s.Scale(bs.x, 2), -1), tanhLimit)))
	m.set(s, s.Scale(bs.x, 0))
	v.set(s, s.Scale(bs.x, 0))

	for step := range a.steps {
		if bs.checkErr(s) != nil {
			return
		}
		b := s.Child()
		x := b.Scale(b.Offset(b.Tanh(w.tensor), 1), .5)
		eval := bs.lossAndGrad(b, x, a.marginLoss(bs))
		delta := b.Sub(x, bs.x)
		squaredNorm := b.SumKeep(b.Mul(delta, delta), imageDims...)
		costs := b.Add(squaredNorm, b.Mul(c, b.Reshape(eval.loss, -1, 1, 1, 1)))
		logits := bs.readLogits(b, eval.logits)
		distance := ops.Values[float64](b, squaredNorm)
		cost := ops.Values[float64](b, costs)
		if b.Err() == nil {
			a.recordSuccesses(b, bs, state, nearest, cwIterate{x, logits, distance})
		}

		grad := b.Clamp(b.Add(b.Scale(delta, 2), b.Mul(c, eval.grad)), -maxCostGradient, maxCostGradient)
		grad = b.Mul(grad, b.Scale(b.Mul(x, b.Offset(x, -1)), -2)) // dx/dw = 2 x (1 - x)
		m.set(b, b.Add(b.Scale(m.tensor, adamBeta1), b.Scale(grad, 1-adamBeta1)))
		v.set(b, b.Add(b.Scale(v.tensor, adamBeta2), b.Scale(b.Mul(grad, grad), 1-adamBeta2)))
		t := float64(step + 1)
		root := b.Offset(b.Sqrt(b.Scale(v.tensor, 1/(1-math.Pow(adamBeta2, t)))), adamEps)
		w.set(b, b.Sub(w.tensor, b.Scale(b.Div(m.tensor, root), a.lr/(1-math.Pow(adamBeta1, t)))))
		b.Close()

		if (step+1)%max(a.steps/10, 1) == 0 && s.Err() == nil && markStalled(state, cost) {
			return
		}
	}
}

// markStalled marks samples whose objective has not decreased since the last check, as in the
// reference implementation. It reports whether all samples have stalled.
func markStalled(state []cwSearch, cost []float64) bool {
	all := true
	for i := range state {
		q := &state[i]
		q.stalled = q.stalled || cost[i] > .9999*q.cost
		q.cost = cost[i]
		all = all && q.stalled
	}
	return all
}

// marginLoss returns the hinge loss on the logit margin, which is 0 once the attack succeeds.
func (a cw) marginLoss(bs *batchState) lossFunc {
	return func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
		classes := bs.labels
		if bs.targets != nil {
			classes = bs.targets
		}
		z := atLeastFloat32(s, logits)
		checkedClassCount(s, z)
		return s.Reshape(s.ReLU(negateIf(s, margin(s, z, classTensor(s, classes)), bs.targets == nil)), -1)
	}
}

// cwIterate is one iterate of the optimization.
type cwIterate struct {
	x               torch.Tensor
	logits          [][]float64
	squaredDistance []float64
}

// recordSuccesses updates state and nearest for the samples that p fools.
func (a cw) recordSuccesses(s *ops.Scope, bs *batchState, state []cwSearch, nearest *resultBuffer, p cwIterate) {
	var rows []int
	for i, row := range p.logits {
		if state[i].stalled || !bs.isFooled(i, row) {
			continue
		}
		state[i].succeeded = true
		if d := math.Sqrt(p.squaredDistance[i]); d < state[i].distance {
			rows = append(rows, i)
			state[i].distance = d
		}
	}
	if len(rows) > 0 {
		nearest.store(s, bs, rows, selectRows(s, p.x, rows))
	}
}
