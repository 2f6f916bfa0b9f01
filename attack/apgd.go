package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// apgd is Auto-PGD (Croce & Hein, "Reliable evaluation of adversarial robustness with an ensemble
// of diverse parameter-free attacks", 2020, algorithm 1): PGD with momentum. When the loss stops
// increasing, it halves the step size and returns to the best iterate.
type apgd struct {
	ball       ball
	steps      int
	restarts   int
	eot        int
	goal       Goal
	loss       Loss
	customLoss Function // replaces loss; may be nil
	numTargets int      // number of wrong classes to try as targets; 0 maximises the untargeted loss
	earlyStop  bool
}

// Constants of algorithm 1.
const (
	apgdMomentum    = .75 // weight of the new step
	apgdInitialStep = 2.  // in units of eps
	apgdRho         = .75 // fraction of steps that must increase the loss to keep the step size
)

// firstCheckInterval returns the number of steps before the first step-size check.
func firstCheckInterval(steps int) int { return max(22*steps/100, 1) }

// nextCheckInterval returns the number of steps until the next step-size check, given the previous
// interval.
func nextCheckInterval(interval, steps int) int {
	return max(interval-max(3*steps/100, 1), 6*steps/100, 1)
}

// withMomentum returns x + weight (next - x) + (1 - weight) (x - prev).
func withMomentum(s *ops.Scope, prev, x, next torch.Tensor, weight float64) torch.Tensor {
	return s.Add(x, s.Add(s.Scale(s.Sub(next, x), weight), s.Scale(s.Sub(x, prev), 1-weight)))
}

func apgdFromOptions(o Options) apgd {
	return apgd{
		ball: ball{o.Norm, o.Eps}, steps: o.Steps, restarts: max(o.Restarts, 1), eot: max(o.EOT, 1),
		goal: o.Goal, loss: o.Loss, earlyStop: o.EarlyStop,
	}
}

// newAPGD returns Auto-PGD on the loss o.Loss: the cross-entropy, the DLR or the margin.
func newAPGD(o Options) Attack { return apgdFromOptions(o) }

// newTargetedAPGD returns Auto-PGD on the targeted DLR, towards each of the o.Classes most likely
// wrong classes in turn.
func newTargetedAPGD(o Options) Attack {
	a := apgdFromOptions(o)
	a.loss = DLR
	a.numTargets = max(o.Classes, 1)
	return a
}

func apgdCost(o Options) Cost {
	return Cost{Forwards: 2, Gradients: ascentCost(o).Gradients}
}

func targetedAPGDCost(o Options) Cost {
	return Cost{Forwards: 2, Gradients: max(o.Classes, 1) * apgdCost(o).Gradients}
}

// Perturb implements Attack.
func (a apgd) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, a.goal, a.run)
}

// run returns the adversarial images, after trying every target class and restart. With earlyStop
// it skips samples that are already fooled; otherwise it keeps each sample's strongest result. It
// overwrites bs.guideClasses if it tries target classes.
func (a apgd) run(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	defer result.free()

	logits := bs.forward(s, bs.x)
	remaining := indexRange(len(bs.labels))
	if a.earlyStop {
		remaining = slices.DeleteFunc(remaining, func(i int) bool { return s.Err() == nil && bs.isFooled(i, logits[i]) })
	}

	best := make([]candidateScore, len(bs.labels))
	first := true
	numTargets := a.numTargets
	if len(logits) > 0 {
		numTargets = min(numTargets, len(logits[0])-1)
	}

	for _, rank := range targetRanks(numTargets) {
		if rank > 0 && s.Err() == nil {
			bs.guideClasses = wrongClassAtRank(logits, bs.labels, rank)
		}
		for restart := 0; restart < a.restarts && len(remaining) > 0 && s.Err() == nil; restart++ {
			c := s.Child()
			sub := bs.subset(c, remaining)
			x, fooled, score := a.runRestart(c, sub, rank*1000+restart)
			x = sub.restoreConfirmed(c, x)

			var improved, unfinished []int
			for i, row := range remaining {
				switch {
				case a.earlyStop && fooled[i]:
					improved = append(improved, i)
				case a.earlyStop:
					unfinished = append(unfinished, row)
				default:
					unfinished = append(unfinished, row)
					if m := (candidateScore{fooled[i], score[i]}); first || m.isBetterThan(best[row]) {
						improved = append(improved, i)
						best[row] = m
					}
				}
			}
			if len(improved) > 0 && c.Err() == nil {
				result.store(c, bs, gather(remaining, improved), selectRows(c, x, improved))
			}

			remaining = unfinished
			first = false
			sub.free()
			c.Close()
		}
	}
	return result.release(s, bs)
}

// targetRanks returns the ranks 1 to n. For n = 0 it returns the single rank 0, which means no
// target.
func targetRanks(n int) []int {
	if n == 0 {
		return []int{0}
	}
	out := make([]int, n)
	for i := range out {
		out[i] = i + 1
	}
	return out
}

// wrongClassAtRank returns, for each row of logits, the wrong class with the given rank, where 1 is
// the most likely. If there are too few classes, it returns the least likely one.
func wrongClassAtRank(logits [][]float64, labels []int64, rank int) []int64 {
	out := make([]int64, len(logits))
	for i, row := range logits {
		order := indexRange(len(row))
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

// selectObjective returns what to maximise for the samples of bs.
func (a apgd) selectObjective(s *ops.Scope, bs *batchState) imageObjective {
	switch {
	case a.customLoss != nil:
		return bs.customObjective(a.customLoss, a.ball.eps)
	case bs.guideClasses != nil:
		return bs.ofLogits(targetedDLR(classTensor(s, bs.labels), classTensor(s, bs.guideClasses)))
	}
	return bs.ofLogits(bs.objective(s, a.loss))
}

// runRestart runs one restart on all samples of bs. It returns their images, whether each is fooled,
// and their losses. A fooled sample gets its adversarial iterate of highest loss; any other gets
// its iterate of highest loss.
func (a apgd) runRestart(s *ops.Scope, bs *batchState, restart int) (torch.Tensor, []bool, []float64) {
	if a.ball.norm == L1 {
		return a.runRestartL1(s, bs, restart)
	}

	c := s.Child()
	defer c.Close()
	n := len(bs.labels)
	st := &apgdState{apgd: a, full: bs, active: bs, activeRows: indexRange(n), fooled: make([]bool, n), finalLoss: make([]float64, n)}
	defer st.free()
	st.initialize(c, restart)

	interval := firstCheckInterval(a.steps)
	since := 0
	for i := 0; i < a.steps && len(st.activeRows) > 0 && c.Err() == nil; i++ {
		st.takeStep(c, i)
		since++
		if since == interval && len(st.activeRows) > 0 && c.Err() == nil {
			st.checkProgress(c, i, interval)
			interval = nextCheckInterval(interval, a.steps)
			since = 0
		}
	}

	for i, row := range st.activeRows {
		st.finalLoss[row] = st.bestLoss[i]
	}
	if !st.earlyStop {
		st.preferFooled(c)
	}
	st.result.store(c, bs, st.activeRows, st.bestX.tensor)
	return moveToParent(s, c, st.result.release(c, bs)), st.fooled, st.finalLoss
}

// apgdState is the state of one restart. fooled and finalLoss are indexed by the rows of full; all other tensors and
// slices cover only the active samples.
type apgdState struct {
	apgd
	full       *batchState  // all samples of the restart
	active     *batchState  // the samples that are still being attacked
	activeRows []int        // row of each active sample in full
	result     resultBuffer // images of finished samples
	fooled     []bool
	finalLoss  []float64

	x, prevX, bestX ownedTensor
	fooledX         ownedTensor // without earlyStop: the adversarial iterate of highest loss
	fooledLoss      []float64   // loss at fooledX
	grad, bestGrad  ownedTensor
	bestLoss        []float64
	stepSize        []float64
	history         [][]float64 // loss by sample and step
	checkedLoss     []float64   // bestLoss at the last step-size check
	halved          []bool      // whether that check halved the step size
}

func (st *apgdState) free() {
	for _, h := range []*ownedTensor{&st.x, &st.prevX, &st.bestX, &st.fooledX, &st.grad, &st.bestGrad, &st.result.ownedTensor} {
		h.free()
	}
	if st.active != st.full {
		st.active.free()
	}
}

// initialize picks a random start on the boundary of the ball, and evaluates the loss and gradient
// there.
func (st *apgdState) initialize(c *ops.Scope, restart int) {
	d := c.Child()
	defer d.Close()
	n := len(st.activeRows)
	keys := deriveKeys(st.active.keys, streamStart, restart, 0)
	var t torch.Tensor
	if st.ball.norm == Linf {
		t = scaleToUnitMax(d, d.Uniform(st.active.x, d.Keys(keys)))
	} else {
		t = scaleToUnitL2(d, d.Normal(st.active.x, d.Keys(keys)))
	}
	st.x.set(d, d.Clamp(d.Add(st.active.x, d.Scale(t, st.ball.eps)), 0, 1))
	st.prevX.set(d, st.x.tensor)
	st.bestX.set(d, st.x.tensor)
	st.stepSize = make([]float64, n)
	st.history = make([][]float64, n)
	st.halved = make([]bool, n)
	for i := range st.stepSize {
		st.stepSize[i] = apgdInitialStep * st.ball.eps
		st.halved[i] = true
	}
	loss := st.evaluate(d)
	st.bestLoss = slices.Clone(loss)
	st.checkedLoss = slices.Clone(loss)
	st.bestGrad.set(d, st.grad.tensor)
}

// evaluate updates the gradient at x and returns the losses of the active samples. With earlyStop
// it first removes fooled samples from the active set.
func (st *apgdState) evaluate(d *ops.Scope) []float64 {
	eval := st.active.lossAndGradEOT(d, st.x.tensor, st.selectObjective(d, st.active), st.eot)
	st.grad.set(d, eval.grad)
	loss := ops.Values[float64](d, eval.loss)
	confirm := st.active.confirmFirst
	if st.earlyStop {
		confirm = st.active.confirm
	}
	logits := confirm(d, st.x.tensor, st.active.readLogits(d, eval.logits))
	if d.Err() != nil {
		return make([]float64, len(st.activeRows))
	}
	var finished, remaining []int
	for i, row := range logits {
		if st.active.isFooled(i, row) {
			st.fooled[st.activeRows[i]] = true
			finished = append(finished, i)
			continue
		}
		remaining = append(remaining, i)
	}
	switch {
	case len(finished) == 0:
		return loss
	case !st.earlyStop:
		st.recordFooled(d, finished, loss)
		return loss
	}
	return st.removeFooled(d, finished, remaining, loss)
}

// recordFooled updates fooledX and fooledLoss for the given rows, which are fooled at x.
func (st *apgdState) recordFooled(d *ops.Scope, rows []int, loss []float64) {
	if st.fooledLoss == nil {
		st.fooledLoss = slices.Repeat([]float64{math.Inf(-1)}, len(st.activeRows))
		st.fooledX.set(d, st.x.tensor)
	}
	var better []int
	for _, i := range rows {
		if loss[i] > st.fooledLoss[i] {
			better = append(better, i)
			st.fooledLoss[i] = loss[i]
		}
	}
	st.overwriteRows(d, &st.fooledX, st.x.tensor, better)
}

// preferFooled replaces bestX with fooledX for samples that were fooled. The iterate of highest
// loss is not necessarily adversarial.
func (st *apgdState) preferFooled(c *ops.Scope) {
	var rows []int
	for i := range st.activeRows {
		if st.fooled[st.activeRows[i]] {
			rows = append(rows, i)
			st.finalLoss[st.activeRows[i]] = st.fooledLoss[i]
		}
	}
	if len(rows) > 0 && c.Err() == nil {
		st.overwriteRows(c, &st.bestX, st.fooledX.tensor, rows)
	}
}

// removeFooled stores the images of the finished samples and reduces the active set to the
// remaining ones. It returns the losses of the latter.
func (st *apgdState) removeFooled(d *ops.Scope, finished, remaining []int, loss []float64) []float64 {
	st.result.store(d, st.full, gather(st.activeRows, finished), selectRows(d, st.x.tensor, finished))
	for _, i := range finished {
		st.finalLoss[st.activeRows[i]] = loss[i]
	}
	st.activeRows = gather(st.activeRows, remaining)
	if len(remaining) == 0 {
		return nil
	}
	before := st.active
	st.active = before.subset(d, remaining)
	if before != st.full {
		before.free()
	}
	for _, h := range []*ownedTensor{&st.x, &st.prevX, &st.bestX, &st.grad, &st.bestGrad} {
		h.keepRows(d, remaining)
	}
	st.stepSize = gather(st.stepSize, remaining)
	st.halved = gather(st.halved, remaining)
	st.history = gather(st.history, remaining)
	st.bestLoss = gather(st.bestLoss, remaining)
	st.checkedLoss = gather(st.checkedLoss, remaining)
	return gather(loss, remaining)
}

// gather returns the elements of v at the given indices, or nil if v is nil.
func gather[T any](v []T, indices []int) []T {
	if v == nil {
		return nil
	}
	out := make([]T, len(indices))
	for i, p := range indices {
		out[i] = v[p]
	}
	return out
}

// takeStep performs step i and updates the best iterates.
func (st *apgdState) takeStep(c *ops.Scope, i int) {
	d := c.Child()
	defer d.Close()

	x := st.x.tensor
	x0 := st.active.x
	weight := apgdMomentum
	if i == 0 {
		weight = 1
	}
	step := perImageTensor(d, st.stepSize, dtypeOf(x))
	next := st.ball.project(d, d.Add(x, d.Mul(st.ball.ascentDirection(d, st.grad.tensor), step)), x0)
	next = st.ball.project(d, withMomentum(d, st.prevX.tensor, x, next, weight), x0)
	st.prevX.set(d, x)
	st.x.set(d, next)

	loss := st.evaluate(d)
	if len(st.activeRows) == 0 || d.Err() != nil {
		return
	}
	var better []int
	for j, l := range loss {
		st.history[j] = append(st.history[j], l)
		if l > st.bestLoss[j] {
			better = append(better, j)
			st.bestLoss[j] = l
		}
	}
	st.overwriteRows(d, &st.bestX, st.x.tensor, better)
	st.overwriteRows(d, &st.bestGrad, st.grad.tensor, better)
}

// overwriteRows replaces the given rows of h with those of t.
func (st *apgdState) overwriteRows(d *ops.Scope, h *ownedTensor, t torch.Tensor, rows []int) {
	if len(rows) == 0 {
		return
	}
	if len(rows) == len(st.activeRows) {
		h.set(d, t)
		return
	}
	next := cloneTensor(d, h.tensor) // h may share its tensor with another ownedTensor
	d.PutRows(next, indexTensor(d, rows), selectRows(d, t, rows))
	h.set(d, next)
}

// checkProgress halves the step size of samples whose loss has not increased enough in the last
// interval steps, and resets them to their best iterate.
func (st *apgdState) checkProgress(c *ops.Scope, i, interval int) {
	d := c.Child()
	defer d.Close()
	var reset []int
	for j := range st.activeRows {
		stalled := !st.halved[j] && st.checkedLoss[j] >= st.bestLoss[j]
		halve := !isImproving(st.history[j], i, interval) || stalled
		st.halved[j] = halve
		st.checkedLoss[j] = st.bestLoss[j]
		if halve {
			st.stepSize[j] /= 2
			reset = append(reset, j)
		}
	}
	st.overwriteRows(d, &st.x, st.bestX.tensor, reset)
	st.overwriteRows(d, &st.grad, st.bestGrad.tensor, reset)
}

// isImproving reports whether the loss increased in more than a fraction apgdRho of the interval
// steps up to step i. The first loss is compared with 0, as in the reference implementation.
func isImproving(history []float64, i, interval int) bool {
	rises := 0
	for j := i; j > i-interval; j-- {
		before := 0.0
		if j > 0 {
			before = history[j-1]
		}
		if history[j] > before {
			rises++
		}
	}
	return float64(rises) > apgdRho*float64(interval)
}
