package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// apgd is Auto-PGD (Croce & Hein, "Reliable evaluation of adversarial robustness with an ensemble of diverse parameter-free
// attacks", 2020, algorithm 1): PGD with momentum whose step halves when the loss stops growing, from the best point so far.
type apgd struct {
	ball     ball
	steps    int
	restarts int
	eot      int
	goal     Goal
	loss     Loss
	rivals   int // how many classes to try as targets of the untargeted attack; 0 goes away from the label
	leave    bool
}

// Constants of algorithm 1.
const (
	apgdMomentum = .75 // share of the new step
	apgdFirst    = 2.  // first step, in radii
	apgdRho      = .75 // fraction of steps that must improve the loss for the step size to stay
)

// firstPeriod and nextPeriod are the numbers of steps between reviews of the step size, in a run of so many steps.
func firstPeriod(steps int) int { return max(22*steps/100, 1) }

func nextPeriod(period, steps int) int { return max(period-max(3*steps/100, 1), 6*steps/100, 1) }

// withMomentum returns x moved by share of the step to next, and by the rest of the step that came from old.
func withMomentum(s *ops.Scope, old, x, next torch.Tensor, share float64) torch.Tensor {
	return s.Add(x, s.Add(s.Scale(s.Sub(next, x), share), s.Scale(s.Sub(x, old), 1-share)))
}

func apgdOf(o Options) apgd {
	return apgd{ball: ball{o.Norm, o.Eps}, steps: o.Steps, restarts: max(o.Restarts, 1), eot: max(o.EOT, 1), goal: o.Goal, loss: o.Loss, leave: o.Leave}
}

// apgdCE climbs the cross-entropy, or with o.Loss the DLR.
func apgdCE(o Options) Attack { return apgdOf(o) }

// apgdT climbs the targeted DLR towards each of the o.Classes likeliest wrong classes.
func apgdT(o Options) Attack {
	a := apgdOf(o)
	a.loss, a.rivals = DLR, max(o.Classes, 1)
	return a
}

// Perturb implements Attack.
func (a apgd) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return perturb(ctx, s, v, b, a.goal, a.run)
}

// run tries restarts, and rivals, on the samples that still stand.
func (a apgd) run(s *ops.Scope, r *round) torch.Tensor {
	var found outcome
	defer found.free()
	logits := r.see(s, r.x)
	standing := all(len(r.labels))
	if a.leave {
		standing = slices.DeleteFunc(standing, func(i int) bool { return s.Err() == nil && r.fooled(i, logits[i]) })
	}
	best := make([]mark, len(r.labels))
	first := true
	rivals := a.rivals
	if len(logits) > 0 {
		rivals = min(rivals, len(logits[0])-1)
	}
	for _, rival := range ranks(rivals) {
		if rival > 0 && s.Err() == nil {
			r.rivals = ranked(logits, r.labels, rival)
		}
		for restart := 0; restart < a.restarts && len(standing) > 0 && s.Err() == nil; restart++ {
			c := s.Child()
			sub := r.take(c, standing)
			x, fooled, score := a.climb(c, sub, rival*1000+restart)
			var take, still []int
			for i, at := range standing {
				switch {
				case a.leave && fooled[i]:
					take = append(take, i)
				case a.leave:
					still = append(still, at)
				default:
					still = append(still, at)
					if m := (mark{fooled[i], score[i]}); first || m.better(best[at]) {
						take, best[at] = append(take, i), m
					}
				}
			}
			if len(take) > 0 && c.Err() == nil {
				found.put(c, r, choose(standing, take), pick(c, x, take))
			}
			standing, first = still, false
			sub.free()
			c.Close()
		}
	}
	return found.give(s, r)
}

// ranks are 1 to n, or 0 alone for n = 0.
func ranks(n int) []int {
	if n == 0 {
		return []int{0}
	}
	out := make([]int, n)
	for i := range out {
		out[i] = i + 1
	}
	return out
}

// ranked returns the wrong class of the given rank (1 is the likeliest) of each row; the last where there are fewer.
func ranked(logits [][]float64, labels []int64, rank int) []int64 {
	out := make([]int64, len(logits))
	for i, row := range logits {
		order := all(len(row))
		slices.SortStableFunc(order, func(a, b int) int {
			if row[a] != row[b] {
				if row[a] > row[b] {
					return -1
				}
				return 1
			}
			return 0
		})
		order = slices.DeleteFunc(order, func(k int) bool { return int64(k) == labels[i] })
		if len(order) == 0 {
			out[i] = labels[i]
			continue
		}
		out[i] = int64(order[min(rank, len(order))-1])
	}
	return out
}

// score is the loss of a round's samples.
func (a apgd) score(r *round) scorer {
	switch {
	case r.rivals != nil:
		return targetedDLR(r.labels, r.rivals)
	case r.targets != nil && a.loss == DLR:
		return targetedDLR(r.labels, r.targets)
	case r.targets != nil:
		return crossEntropy(r.targets, true)
	case a.loss == DLR:
		return dlr(r.labels)
	}
	return crossEntropy(r.labels, false)
}

// climb is one run on all of r's samples: their images, which are fooled, and the loss reached. Samples that are fooled come at
// the greatest loss at which they were, others at their best.
func (a apgd) climb(s *ops.Scope, r *round, restart int) (torch.Tensor, []bool, []float64) {
	if a.ball.norm == L1 {
		return a.climbSparsely(s, r, restart)
	}
	c := s.Child()
	defer c.Close()
	n := len(r.labels)
	k := &apgdClimb{apgd: a, all: r, r: r, at: all(n), fooled: make([]bool, n), final: make([]float64, n)}
	defer k.free()
	k.begin(c, restart)
	period, since := firstPeriod(a.steps), 0
	for i := 0; i < a.steps && len(k.at) > 0 && c.Err() == nil; i++ {
		k.advance(c, i)
		if since++; since == period && len(k.at) > 0 && c.Err() == nil {
			k.review(c, i, period)
			period, since = nextPeriod(period, a.steps), 0
		}
	}
	for i, at := range k.at {
		k.final[at] = k.best[i]
	}
	if !k.leave {
		k.settle(c)
	}
	k.done.put(c, r, k.at, k.bestX.t)
	return keep(s, c, k.done.give(c, r)), k.fooled, k.final
}

// apgdClimb is a run under way. Tensors and lists are those of the samples still climbing, but for fooled and final.
type apgdClimb struct {
	apgd
	all, r *round
	at     []int
	done   outcome
	fooled []bool
	final  []float64

	x, old, bestX  slot
	fooledX        slot      // without leave: where the loss was greatest among the points at which a sample was fooled
	fooledAt       []float64 // that loss
	grad, bestGrad slot
	best, step     []float64   // loss; step size
	history        [][]float64 // losses of each step, a list a sample
	checked        []float64   // best loss at the last review
	reduced        []bool      // the step was halved at the last review
}

func (k *apgdClimb) free() {
	for _, h := range []*slot{&k.x, &k.old, &k.bestX, &k.fooledX, &k.grad, &k.bestGrad, &k.done.slot} {
		h.free()
	}
	if k.r != k.all {
		k.r.free()
	}
}

// begin goes to a random start on the border and looks around.
func (k *apgdClimb) begin(c *ops.Scope, restart int) {
	d := c.Child()
	defer d.Close()
	n := len(k.at)
	keys := drawn(k.r.keys, drawStart, restart, 0)
	var t torch.Tensor
	if k.ball.norm == Linf {
		t = rescaled(d, d.Uniform(k.r.x, d.Keys(keys)))
	} else {
		t = unit(d, d.Normal(k.r.x, d.Keys(keys)))
	}
	k.x.set(d, d.Clamp(d.Add(k.r.x, d.Scale(t, k.ball.eps)), 0, 1))
	k.old.set(d, k.x.t)
	k.bestX.set(d, k.x.t)
	k.step, k.history, k.reduced = make([]float64, n), make([][]float64, n), make([]bool, n)
	for i := range k.step {
		k.step[i], k.reduced[i] = apgdFirst*k.ball.eps, true
	}
	loss := k.look(d)
	k.best, k.checked = slices.Clone(loss), slices.Clone(loss)
	k.bestGrad.set(d, k.grad.t)
}

// look updates the gradient at x, settles samples that are fooled, and returns the loss of the others.
func (k *apgdClimb) look(d *ops.Scope) []float64 {
	at := k.r.lookOften(d, k.x.t, k.score(k.r), k.eot)
	k.grad.set(d, at.grad)
	loss := ops.Values[float64](d, at.score)
	logits := k.r.host(d, at.logits)
	if d.Err() != nil {
		return make([]float64, len(k.at))
	}
	var gone, stay []int
	for i, row := range logits {
		if k.r.fooled(i, row) {
			k.fooled[k.at[i]] = true
			gone = append(gone, i)
			continue
		}
		stay = append(stay, i)
	}
	switch {
	case len(gone) == 0:
		return loss
	case !k.leave:
		k.note(d, gone, loss)
		return loss
	}
	return k.drop(d, gone, stay, loss)
}

// note remembers where the samples rows, which are fooled at x, have their greatest loss so far.
func (k *apgdClimb) note(d *ops.Scope, rows []int, loss []float64) {
	if k.fooledAt == nil {
		k.fooledAt = slices.Repeat([]float64{math.Inf(-1)}, len(k.at))
		k.fooledX.set(d, k.x.t)
	}
	var better []int
	for _, i := range rows {
		if loss[i] > k.fooledAt[i] {
			better, k.fooledAt[i] = append(better, i), loss[i]
		}
	}
	k.adopt(d, &k.fooledX, k.x.t, better)
}

// settle gives samples that were fooled the image at which they were: at a greater loss they need not be.
func (k *apgdClimb) settle(c *ops.Scope) {
	var rows []int
	for i := range k.at {
		if k.fooled[k.at[i]] {
			rows, k.final[k.at[i]] = append(rows, i), k.fooledAt[i]
		}
	}
	if len(rows) > 0 && c.Err() == nil {
		k.adopt(c, &k.bestX, k.fooledX.t, rows)
	}
}

// drop settles the samples gone and keeps the others.
func (k *apgdClimb) drop(d *ops.Scope, gone, stay []int, loss []float64) []float64 {
	k.done.put(d, k.all, choose(k.at, gone), pick(d, k.x.t, gone))
	for _, i := range gone {
		k.final[k.at[i]] = loss[i]
	}
	k.at = choose(k.at, stay)
	if len(stay) == 0 {
		return nil
	}
	before := k.r
	k.r = before.take(d, stay)
	if before != k.all {
		before.free()
	}
	for _, h := range []*slot{&k.x, &k.old, &k.bestX, &k.grad, &k.bestGrad} {
		h.narrow(d, stay)
	}
	k.step, k.reduced, k.history = chosen(k.step, stay), chosen(k.reduced, stay), chosen(k.history, stay)
	k.best, k.checked = chosen(k.best, stay), chosen(k.checked, stay)
	return chosen(loss, stay)
}

func chosen[T any](v []T, at []int) []T {
	if v == nil {
		return nil
	}
	out := make([]T, len(at))
	for i, p := range at {
		out[i] = v[p]
	}
	return out
}

// advance goes step i.
func (k *apgdClimb) advance(c *ops.Scope, i int) {
	d := c.Child()
	defer d.Close()
	x, x0 := k.x.t, k.r.x
	share := apgdMomentum
	if i == 0 {
		share = 1
	}
	step := perImage(d, k.step, dtypeOf(x))
	next := k.ball.project(d, d.Add(x, d.Mul(k.ball.steepest(d, k.grad.t), step)), x0)
	next = k.ball.project(d, withMomentum(d, k.old.t, x, next, share), x0)
	k.old.set(d, x)
	k.x.set(d, next)
	loss := k.look(d)
	if len(k.at) == 0 || d.Err() != nil {
		return
	}
	var better []int
	for j, l := range loss {
		k.history[j] = append(k.history[j], l)
		if l > k.best[j] {
			better, k.best[j] = append(better, j), l
		}
	}
	k.adopt(d, &k.bestX, k.x.t, better)
	k.adopt(d, &k.bestGrad, k.grad.t, better)
}

// adopt overwrites rows of a slot with those of t.
func (k *apgdClimb) adopt(d *ops.Scope, h *slot, t torch.Tensor, rows []int) {
	switch {
	case len(rows) == 0:
	case len(rows) == len(k.at):
		h.set(d, t)
	default:
		next := copyOf(d, h.t) // the slot may share its tensor with another
		d.PutRows(next, index(d, rows), pick(d, t, rows))
		h.set(d, next)
	}
}

// review halves the steps of samples whose loss has not grown enough in the last period steps, and sends them back to their
// best point.
func (k *apgdClimb) review(c *ops.Scope, i, period int) {
	d := c.Child()
	defer d.Close()
	var back []int
	for j := range k.at {
		halve := !grows(k.history[j], i, period) || !k.reduced[j] && k.checked[j] >= k.best[j]
		k.reduced[j], k.checked[j] = halve, k.best[j]
		if halve {
			k.step[j] /= 2
			back = append(back, j)
		}
	}
	k.adopt(d, &k.x, k.bestX.t, back)
	k.adopt(d, &k.grad, k.bestGrad.t, back)
}

// grows says whether more than a fraction apgdRho of the last period losses are greater than the one before; before the first lies
// 0, as in the authors' program.
func grows(history []float64, i, period int) bool {
	rises := 0
	for j := i; j > i-period; j-- {
		before := 0.0
		if j > 0 {
			before = history[j-1]
		}
		if history[j] > before {
			rises++
		}
	}
	return float64(rises) > apgdRho*float64(period)
}
