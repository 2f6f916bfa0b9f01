package attack

import (
	"context"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ascent is projected gradient ascent on a loss. It is the loop that FGSM, BIM, PGD and their variants share.
type ascent struct {
	ball     ball
	steps    int
	stepSize float64
	restarts int // each has its own random start; the best result per sample is kept
	goal     Goal
	loss     Loss

	customLoss Function // replaces loss; may be nil

	// start returns the initial iterate of a restart. If it is nil, the attack starts at the clean images.
	start func(s *ops.Scope, x0 torch.Tensor, draws startDraws) torch.Tensor

	unbounded  bool            // clip iterates to [0, 1] only, without projecting onto the ball
	momentum   bool            // accumulate l1-normalised gradients
	decay      float64         // decay factor of the accumulated gradient
	eot        int             // gradients averaged per step (expectation over transformation), at least 1
	diversity  *inputDiversity // random transform of the victim's input; may be nil
	blurKernel *kernel         // smooths the gradient; may be nil

	// earlyStop stops attacking a sample once it is fooled. The same samples are fooled, but the final loss is lower.
	earlyStop bool

	staged *Staged // runs the restarts that attack a whole batch; may be nil
}

// Perturb implements Attack.
func (a ascent) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, a.goal, a.runRestarts)
}

// runOnBatch validates b, calls f to compute the adversarial images, and returns them in a Result that belongs to s.
func runOnBatch(
	ctx context.Context, s *ops.Scope, v Victim, b Batch, g Goal, f func(*ops.Scope, *batchState) torch.Tensor,
) (Result, error) {
	c := s.Child()
	defer c.Close()
	bs, err := newBatchState(ctx, c, v, b, g)
	if err != nil {
		return Result{}, err
	}
	defer bs.free()
	x := f(c, bs)
	if err := c.Err(); err != nil {
		return Result{}, err
	}
	res := Result{X: moveToParent(s, c, x), Queries: bs.queries, Targets: bs.targets}
	if ops.Defined(bs.gradPeak.tensor) {
		res.GradientPeak = s.Share(bs.gradPeak.tensor)
	}
	return res, nil
}

// runRestarts runs every restart and returns the strongest image of each sample.
func (a ascent) runRestarts(s *ops.Scope, bs *batchState) torch.Tensor {
	if a.restarts == 1 {
		return a.runRestart(s, bs, 0)
	}
	var result resultBuffer
	defer result.free()
	n := len(bs.labels)
	remaining := indexRange(n)
	best := make([]candidateScore, n)
	for restart := 0; restart < a.restarts && len(remaining) > 0 && s.Err() == nil; restart++ {
		c := s.Child()
		sub := bs.subset(c, remaining)
		x := a.runRestart(c, sub, restart)
		var better []int
		for i, m := range a.scoreCandidates(c, sub, x) {
			row := remaining[i]
			if restart == 0 || m.isBetterThan(best[row]) {
				better = append(better, i)
				best[row] = m
			}
		}
		if len(better) > 0 && c.Err() == nil {
			result.store(c, bs, gather(remaining, better), selectRows(c, x, better))
		}
		if a.earlyStop {
			remaining = slices.DeleteFunc(remaining, func(i int) bool { return best[i].fooled })
		}
		sub.free()
		c.Close()
	}
	return result.release(s, bs)
}

// candidateScore ranks a candidate adversarial image.
type candidateScore struct {
	fooled bool
	loss   float64
}

// isBetterThan reports whether m is the stronger candidate. Fooling the victim takes precedence over the loss.
func (m candidateScore) isBetterThan(other candidateScore) bool {
	if m.fooled != other.fooled {
		return m.fooled
	}
	return m.loss > other.loss
}

// scoreCandidates scores each image of x with one forward pass.
func (a ascent) scoreCandidates(s *ops.Scope, bs *batchState, x torch.Tensor) []candidateScore {
	if bs.checkErr(s) != nil {
		return nil
	}
	c := s.Child()
	defer c.Close()
	var losses, logits torch.Tensor
	if a.customLoss != nil { // which may compute gradients itself
		losses, logits = a.selectObjective(c, bs)(c, c.Leaf(x))
	} else {
		c.NoGrad(func() {
			logits = bs.query(c, x)
			losses = a.selectLoss(c, bs)(c, logits)
		})
	}
	var out []candidateScore
	scores := ops.Values[float64](c, losses)
	for i, row := range bs.readLogits(c, logits) {
		out = append(out, candidateScore{bs.isFooled(i, row), scores[i]})
	}
	return out
}

// selectObjective returns what to maximise for the samples of bs.
func (a ascent) selectObjective(s *ops.Scope, bs *batchState) imageObjective {
	if a.customLoss != nil {
		return bs.customObjective(a.customLoss, a.ball.eps)
	}
	return bs.ofLogits(a.selectLoss(s, bs))
}

// selectLoss returns the loss to maximise for the samples of bs. The KL loss costs one forward pass
// on the clean images.
func (a ascent) selectLoss(s *ops.Scope, bs *batchState) lossFunc {
	if a.loss != KL {
		return bs.objective(s, a.loss)
	}
	var clean torch.Tensor
	s.NoGrad(func() { clean = atLeastFloat32(s, bs.query(s, bs.x)) })
	return klDivergence(clean)
}

// runRestart runs one restart on all samples of bs and returns their images.
func (a ascent) runRestart(s *ops.Scope, bs *batchState, restart int) torch.Tensor {
	if a.staged != nil && len(bs.labels) == a.staged.samples {
		return a.staged.runRestart(s, bs, restart)
	}
	c := s.Child()
	defer c.Close()
	all := activeSet{full: bs, active: bs, activeRows: indexRange(len(bs.labels)), result: &resultBuffer{}}
	st := &ascentState{ascent: a, activeSet: all, restart: restart}
	defer st.free()
	if a.start == nil {
		st.x.set(c, bs.x)
	} else {
		st.x.set(c, a.start(c, bs.x, bs.drawStart(c, restart)))
	}
	st.objective = a.selectObjective(c, bs)
	for step := 0; step < a.steps && len(st.activeRows) > 0 && c.Err() == nil; step++ {
		st.takeStep(c, step)
	}
	st.result.store(c, bs, st.activeRows, st.x.tensor)
	return moveToParent(s, c, st.result.release(c, bs))
}

// ascentState is the state of one restart.
type ascentState struct {
	ascent
	activeSet
	restart   int
	objective imageObjective
	gradSum   ownedTensor // the accumulated gradient of the active samples, with momentum
}

func (st *ascentState) free() {
	st.activeSet.free()
	st.gradSum.free()
	st.result.free()
}

// takeStep performs one step. c is the scope of the restart.
func (st *ascentState) takeStep(c *ops.Scope, step int) {
	d := c.Child()
	defer d.Close()
	grad, logits := st.computeGradient(d, step)
	if st.earlyStop {
		confirmed := st.active.confirm(d, st.x.tensor, st.active.readLogits(d, logits))
		if rows := st.unfooledRows(confirmed); len(rows) < len(st.activeRows) {
			st.keepOnly(c, d, rows)
			if len(rows) == 0 {
				return
			}
			grad = selectRows(d, grad, rows)
		}
	}
	st.x.set(d, st.advance(d, st.x.tensor, st.direction(d, grad, &st.gradSum), st.active.x))
}

// direction returns the gradient after blurring and momentum. It updates gradSum, which may hold no tensor yet.
func (a ascent) direction(s *ops.Scope, grad torch.Tensor, gradSum *ownedTensor) torch.Tensor {
	if a.blurKernel != nil {
		grad = a.blurKernel.blur(s, grad)
	}
	if !a.momentum {
		return grad
	}
	grad = scaleToUnitMax(s, grad)
	grad = safeDivide(s, grad, s.Scale(s.SumKeep(s.Abs(grad), imageDims...), 1/valuesPerImage(grad)))
	if ops.Defined(gradSum.tensor) {
		grad = s.Add(grad, s.Scale(gradSum.tensor, a.decay))
	}
	gradSum.set(s, grad)
	return gradSum.tensor
}

// advance returns the iterate after x, for the clean images x0.
func (a ascent) advance(s *ops.Scope, x, direction, x0 torch.Tensor) torch.Tensor {
	if a.unbounded {
		return s.Clamp(s.Add(x, s.Scale(s.Sign(direction), a.stepSize)), 0, 1)
	}
	return a.ball.step(s, x, direction, x0, a.stepSize)
}

// unfooledRows returns the indices of the active samples that are not fooled yet.
func (st *ascentState) unfooledRows(logits [][]float64) []int {
	var rows []int
	for i, row := range logits {
		if !st.active.isFooled(i, row) {
			rows = append(rows, i)
		}
	}
	return rows
}

// keepOnly reduces the active set to rows, and stores the current images of the other samples as
// their results. c is the scope of the restart and d that of the step.
func (st *ascentState) keepOnly(c, d *ops.Scope, rows []int) {
	var finished []int
	for i := range st.activeRows {
		if !slices.Contains(rows, i) {
			finished = append(finished, i)
		}
	}
	st.removeFooled(d, finished, rows)
	if len(rows) == 0 || d.Err() != nil {
		return
	}
	st.objective = st.selectObjective(c, st.active)
	st.gradSum.keepRows(d, rows)
}

// computeGradient returns the input gradient for a step, and the logits of its last forward pass.
func (st *ascentState) computeGradient(s *ops.Scope, step int) (grad, logits torch.Tensor) {
	v := st.active.victim
	if st.diversity != nil {
		st.active.victim = st.diversity.wrap(v, deriveKeys(st.active.keys, streamDiversity, st.restart, step))
		defer func() { st.active.victim = v }()
	}
	eval := st.active.lossAndGradEOT(s, st.x.tensor, st.objective, st.eot)
	return eval.grad, eval.logits
}

// valuesPerImage returns C H W for x [N C H W], or 1 if x is undefined.
func valuesPerImage(x torch.Tensor) float64 {
	if !ops.Defined(x) {
		return 1
	}
	return float64(ops.Numel(x.Shape()[1:]))
}
