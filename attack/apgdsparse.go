package attack

import (
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Constants of l1-APGD, as its authors' program has them.
const (
	sparser     = 1.5 // the next steps change as many values as the best point so far does, divided by this
	sparseShare = .04 // of the steps between two reviews
	sparseLeast = .1  // the smallest step, as a share of the first
)

// climbSparsely is climb in l1: first in balls of three and two times the radius, then in the ball itself. Samples are not left early.
func (a apgd) climbSparsely(s *ops.Scope, r *round, restart int) (torch.Tensor, []bool, []float64) {
	c := s.Child()
	defer c.Close()
	n := len(r.labels)
	k := &sparseClimb{apgd: a, r: r, fooled: make([]bool, n), at: slices.Repeat([]float64{math.Inf(-1)}, n)}
	defer k.free()
	k.x.set(c, c.Add(r.x, c.Normal(r.x, c.Keys(drawn(r.keys, drawStart, restart, 0)))))
	early := min(int(math.Ceil(.3*float64(a.steps))), max(a.steps-1, 0)/2)
	for _, stage := range []struct {
		times float64
		steps int
	}{{3, early}, {2, early}, {1, a.steps - 2*early}} {
		if stage.steps > 0 && c.Err() == nil {
			k.run(c, ball{L1, stage.times * a.ball.eps}, stage.steps, stage.times == 1)
		}
	}
	if c.Err() != nil {
		return torch.Tensor{}, k.fooled, k.best
	}
	var rows []int
	for i, fooled := range k.fooled {
		if fooled {
			rows, k.best[i] = append(rows, i), k.at[i]
		}
	}
	if len(rows) > 0 {
		k.replace(c, &k.bestX, k.fooledX.t, rows)
	}
	return keep(s, c, copyOf(c, k.bestX.t)), k.fooled, k.best
}

// sparseClimb is a run under way on all of r's samples.
type sparseClimb struct {
	apgd
	r      *round
	fooled []bool    // within the radius asked for
	at     []float64 // their greatest loss there

	x, bestX, fooledX slot
	grad, bestGrad    slot
	best              []float64 // loss
}

func (k *sparseClimb) free() {
	for _, h := range []*slot{&k.x, &k.bestX, &k.fooledX, &k.grad, &k.bestGrad} {
		h.free()
	}
}

// run climbs within b from where the last run was best.
func (k *sparseClimb) run(c *ops.Scope, b ball, steps int, last bool) {
	values := int(pixels(k.r.x))
	d := c.Child()
	k.x.set(d, b.project(d, k.x.t, k.r.x))
	k.best = k.look(d, last)
	k.bestX.set(d, copyOf(d, k.x.t))
	k.bestGrad.set(d, copyOf(d, k.grad.t))
	changed := k.changed(d, k.x.t)
	d.Close()
	if c.Err() != nil {
		return
	}
	few, step := make([]int, len(changed)), slices.Repeat([]float64{b.eps}, len(changed))
	for i, v := range changed {
		few[i] = fewer(v, values)
	}
	every := max(int(sparseShare*float64(steps)), 1)
	for i := 0; i < steps && c.Err() == nil && !(last && k.leave && !slices.Contains(k.fooled, false)); i++ {
		d := c.Child()
		k.x.set(d, b.project(d, d.Add(k.x.t, k.way(d, few, step)), k.r.x))
		var better []int
		for j, l := range k.look(d, last) {
			if l > k.best[j] {
				better, k.best[j] = append(better, j), l
			}
		}
		k.replace(d, &k.bestX, k.x.t, better)
		k.replace(d, &k.bestGrad, k.grad.t, better)
		if (i+1)%every == 0 && d.Err() == nil {
			var back []int
			for j, now := range k.changed(d, k.bestX.t) {
				if now < .95*changed[j] { // still getting sparser: again with large steps, from the best point
					back, step[j] = append(back, j), b.eps
				} else {
					step[j] = max(step[j]/sparser, sparseLeast*b.eps)
				}
				changed[j], few[j] = now, fewer(now, values)
			}
			k.replace(d, &k.x, k.bestX.t, back)
			k.replace(d, &k.grad, k.bestGrad.t, back)
		}
		d.Close()
	}
	k.x.set(c, copyOf(c, k.bestX.t))
}

// fewer is how many of an image's values the next steps change.
func fewer(changed float64, values int) int {
	return min(max(int(changed/sparser), 1), values)
}

// changed counts the values in which each image of x differs from the clean one.
func (k *sparseClimb) changed(d *ops.Scope, x torch.Tensor) []float64 {
	far := d.Abs(d.Sub(x, k.r.x))
	return ops.Values[float64](d, d.SumKeep(d.Sign(far), images...))
}

// way is a step of length step in l1 along the signs of the few steepest values of the gradient.
func (k *sparseClimb) way(d *ops.Scope, few []int, step []float64) torch.Tensor {
	n := int64(len(few))
	steep := d.Abs(k.grad.t)
	most, _ := d.TopK(d.Reshape(steep, n, int64(pixels(k.r.x))), int64(slices.Max(few)))
	at := make([]int64, n)
	for i, v := range few {
		at[i] = int64(v - 1)
	}
	least := d.Reshape(d.Pick(most, ops.From(d, at, n, 1)), n, 1, 1, 1)
	sign := d.Where(d.Less(steep, least), d.Scale(steep, 0), d.Sign(k.grad.t))
	return d.Mul(sign, divide(d, perImage(d, step, dtypeOf(k.r.x)), d.SumKeep(d.Abs(sign), images...)))
}

// look updates the gradient at x, and returns the losses. With last it notes which samples are fooled.
func (k *sparseClimb) look(d *ops.Scope, last bool) []float64 {
	at := k.r.lookOften(d, k.x.t, k.score(k.r), k.eot)
	k.grad.set(d, at.grad)
	loss := ops.Values[float64](d, at.score)
	logits := k.r.host(d, at.logits)
	if d.Err() != nil {
		return make([]float64, len(k.fooled))
	}
	if !last {
		return loss
	}
	if !ops.Defined(k.fooledX.t) {
		k.fooledX.set(d, copyOf(d, k.x.t))
	}
	var rows []int
	for i, row := range logits {
		if k.r.fooled(i, row) && loss[i] > k.at[i] {
			rows, k.fooled[i], k.at[i] = append(rows, i), true, loss[i]
		}
	}
	k.replace(d, &k.fooledX, k.x.t, rows)
	return loss
}

// replace overwrites rows of a slot with those of t.
func (k *sparseClimb) replace(d *ops.Scope, h *slot, t torch.Tensor, rows []int) {
	if len(rows) == 0 || d.Err() != nil {
		return
	}
	next := copyOf(d, h.t)
	d.PutRows(next, index(d, rows), pick(d, t, rows))
	h.set(d, next)
}
