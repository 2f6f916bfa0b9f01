package attack

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Tensors of a Staged attack's workspace. Its caller may use the exported ones.
const (
	CleanImages       = "clean images"       // [N C H W]; setting it before Perturb saves a copy
	AdversarialImages = "adversarial images" // [N C H W]: the current iterate
	GradientPeaks     = "gradient peaks"     // [N 1 1 1]; see Result.GradientPeak

	stagedInputs   = "inputs"       // the bytes of 8-byte numbers [inputRows N]
	stagedMoves    = "moves"        // int64 [N 1 1 1]: the steps that each sample has taken
	stagedActive   = "active"       // bool [N 1 1 1]: the samples that were never fooled
	stagedGradSum  = "gradient sum" // with momentum
	stagedKLTarget = "KL target"    // the clean logits
	stagedNoise    = "noise keys"   // int64 [N]: those of the next pass
	stagedLogits   = "logits"       // [N K] of AdversarialImages, in float32
)

// Rows of stagedInputs.
const (
	inputLabels = iota
	inputTargets
	inputStartKeys
	inputStartFractions
	inputNoiseKeys
	inputRows
)

// maxStagePasses limits the passes of a stage with several steps. Between stages the host can stop early.
const maxStagePasses = 5

const (
	partSizes   = 8 // the number of sizes that a batch shrinks through; each needs its own graphs
	minPartSize = 4 // fewer samples leave most of a GPU idle
)

// Staged is a gradient attack that runs as stages of a Workspace, for batches of one size and one victim. With early
// stopping, a mask stops fooled samples, and the next stage leaves them out; see takeSteps. Apart from rounding, the
// results are those of the attack from New.
type Staged struct {
	ascent    ascent
	workspace *Workspace
	samples   int
}

// NewStaged returns the staged form of an attack from New, for batches of the given size. It returns nil if the attack
// needs the host between its steps.
func NewStaged(general Attack, w *Workspace, samples int) *Staged {
	a, ok := general.(ascent)
	if !ok || a.diversity != nil || a.customLoss != nil {
		return nil
	}
	staged := &Staged{ascent: a, workspace: w, samples: samples}
	staged.ascent.staged = staged
	return staged
}

// Perturb implements Attack. The result's tensors may be those of the workspace, which the next call overwrites. The
// victim must not use the host. Restarts on a part of the batch run eagerly.
func (a *Staged) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return a.ascent.Perturb(ctx, s, v, b)
}

// stepsPerStage returns a divisor of the number of steps, so that one graph serves all of them.
func (a *Staged) stepsPerStage() int {
	n := max(maxStagePasses/a.ascent.eot, 1)
	for a.ascent.steps%n != 0 {
		n--
	}
	return n
}

// runRestart is ascent.runRestart.
func (a *Staged) runRestart(s *ops.Scope, bs *batchState, restart int) torch.Tensor {
	w := a.workspace
	steps := a.ascent.steps
	targets := bs.targets
	if targets == nil {
		targets = bs.labels // unused
	}
	keys, fractions := bs.startNumbers(restart)
	w.Set(s, CleanImages, bs.x)
	w.Upload(s, stagedInputs, slices.Concat(ops.BytesOf(bs.labels), ops.BytesOf(targets), ops.BytesOf(keys), ops.BytesOf(fractions), ops.BytesOf(bs.noiseKeys())))
	moves := a.runStages(s, bs)
	unconfirmed := a.listUnconfirmed(s, bs, moves)
	if s.Err() != nil {
		return torch.Tensor{}
	}

	for i, n := range moves { // A sample's last gradient shows that it is fooled.
		if !slices.Contains(unconfirmed, i) {
			bs.addQueries(i, min(int(n)+1, steps)*a.ascent.eot+boolToInt(a.ascent.loss == KL))
		}
	}
	if bs.parent == nil { // the only restart
		bs.gradPeak.set(s, w.Get(GradientPeaks))
	} else {
		bs.recordGradPeaks(s, w.Get(GradientPeaks))
	}
	return a.repeatEagerly(s, bs, restart, s.Share(w.Get(AdversarialImages)), unconfirmed)
}

// runStages runs the stages of a restart, and returns the number of steps that each sample has taken.
func (a *Staged) runStages(s *ops.Scope, bs *batchState) (moves []int64) {
	w := a.workspace
	steps := a.ascent.steps
	done := 0
	if a.ascent.earlyStop && a.samples > minPartSize {
		done = min(1, steps) // The first step finds the samples that are misclassified from the start.
	}
	w.Run(s, "start", func(c *ops.Scope) {
		a.start(c, bs)
		a.takeSteps(c, bs, done, a.samples)
	})
	moves = slices.Repeat([]int64{int64(steps)}, a.samples)
	for bs.checkErr(s) == nil {
		if a.ascent.earlyStop && done > 0 {
			moves = ops.Values[int64](s, w.Get(stagedMoves))
		}
		active := 0
		for _, n := range moves {
			active += boolToInt(n >= int64(done))
		}
		if done == steps || active == 0 {
			break
		}
		count := a.stepsPerStage() - done%a.stepsPerStage()
		size := partSize(active, a.samples)
		w.Run(s, fmt.Sprintf("%d steps of %d samples", count, size), func(c *ops.Scope) { a.takeSteps(c, bs, count, size) })
		done += count
	}
	return moves
}

// partSize returns the number of a batch's samples that a stage computes if some are still active.
func partSize(active, samples int) int {
	unit := (samples + partSizes - 1) / partSizes
	return min(max((active+unit-1)/unit*unit, minPartSize), samples)
}

// ListPartSizes returns the sizes through which a Staged attack shrinks a batch, starting with its own.
func ListPartSizes(samples int) (sizes []int) {
	for active := samples; active > 0; active-- {
		sizes = append(sizes, partSize(active, samples))
	}
	return slices.Compact(sizes)
}

// takeSteps takes count steps with size samples, among them all active ones. The device selects them, so that one CUDA
// graph serves any selection.
func (a *Staged) takeSteps(s *ops.Scope, host *batchState, count, size int) {
	if size == a.samples {
		for range count {
			a.takeStep(s, host)
		}
		return
	}

	w := a.workspace
	part := &Staged{ascent: a.ascent, workspace: &Workspace{}, samples: size}
	defer part.workspace.Free()
	argsort := func(x torch.Tensor) torch.Tensor { return s.Call("argsort.stable", x, true) }
	order := argsort(s.To(s.Call("logical_not", s.Reshape(w.Get(stagedActive), -1)), ops.Int64))
	selected := s.Narrow(order, 0, 0, int64(size))
	others := s.Narrow(order, 0, int64(size), int64(a.samples-size))

	changing := []string{AdversarialImages, GradientPeaks, stagedMoves, stagedActive, stagedNoise, stagedGradSum}
	for _, name := range append([]string{CleanImages, stagedKLTarget}, changing...) {
		if t := w.Get(name); ops.Defined(t) {
			part.workspace.Set(s, name, selectKeepingLayout(s, t, selected))
		}
	}
	inputs := s.Reshape(s.ViewAs(w.Get(stagedInputs), ops.Int64), inputRows, -1)
	part.workspace.Set(s, stagedInputs, s.Call("index_select", inputs, 1, selected))
	if s.Err() != nil {
		return
	}

	part.takeSteps(s, host, count, size)
	inverse := argsort(order) // libtorch's deterministic scatter is slower than a gather
	for _, name := range changing {
		if t := w.Get(name); ops.Defined(t) {
			w.Set(s, name, s.Rows(s.Concat(0, part.workspace.Get(name), s.Rows(t, others)), inverse))
		}
	}
}

// selectKeepingLayout returns rows of t, channels last if t is.
func selectKeepingLayout(s *ops.Scope, t, rows torch.Tensor) torch.Tensor {
	if info, err := ops.Describe(t); err == nil && info.ChannelsLast {
		return s.ChannelsLast(s.Rows(t, rows))
	}
	return s.Rows(t, rows)
}

// input returns a row [N] of stagedInputs.
func (a *Staged) input(s *ops.Scope, row int64, d ops.DType) torch.Tensor {
	return s.Call("select.int", s.Reshape(s.ViewAs(a.workspace.Get(stagedInputs), d), inputRows, -1), 0, row)
}

// onDevice returns a state of the batch whose passes do not use the host. The caller must free it.
func (a *Staged) onDevice(bs *batchState) *batchState {
	w := a.workspace
	victim := victimFunc(func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		if bs.randomized {
			keys := s.Call("clone", w.Get(stagedNoise))
			s.KeyNoise(keys)
			w.Set(s, stagedNoise, s.Call("add.Scalar", keys, int64(noiseStride)))
		}
		return bs.victim.Logits(s, x)
	})
	return &batchState{
		ctx: context.Background(), victim: victim, x: w.Get(CleanImages), labels: bs.labels[:a.samples], searchesInTF32: bs.searchesInTF32,
	}
}

// start initializes the workspace for a restart.
func (a *Staged) start(s *ops.Scope, host *batchState) {
	w := a.workspace
	bs := a.onDevice(host)
	defer bs.free()
	x := bs.x
	if a.ascent.start != nil {
		x = a.ascent.start(s, x, startDraws{a.input(s, inputStartKeys, ops.Int64), a.input(s, inputStartFractions, ops.Float64)})
	}

	zeros := s.Zeros(ops.Int64, int64(a.samples), 1, 1, 1)
	w.Set(s, AdversarialImages, x)
	w.Set(s, GradientPeaks, s.Offset(s.To(zeros, dtypeOf(x)), -1))
	w.Set(s, stagedMoves, zeros)
	w.Set(s, stagedActive, s.Call("eq.Scalar", zeros, 0))
	w.Set(s, stagedNoise, a.input(s, inputNoiseKeys, ops.Int64))
	if a.ascent.momentum {
		w.Set(s, stagedGradSum, s.Call("zeros_like", x))
	}
	if a.ascent.loss == KL {
		s.NoGrad(func() { w.Set(s, stagedKLTarget, atLeastFloat32(s, bs.query(s, bs.x))) })
	}
}

// takeStep is ascentState.takeStep on the workspace.
func (a *Staged) takeStep(parent *ops.Scope, host *batchState) {
	s := parent.Child()
	defer s.Close()
	w := a.workspace
	bs := a.onDevice(host)
	defer bs.free()

	var targets torch.Tensor
	labels := a.input(s, inputLabels, ops.Int64)
	x := w.Get(AdversarialImages)
	if host.targets != nil {
		targets = a.input(s, inputTargets, ops.Int64)
	}
	loss := objective(a.ascent.loss, labels, targets)
	if a.ascent.loss == KL {
		loss = klDivergence(w.Get(stagedKLTarget))
	}
	eval := bs.lossAndGradEOT(s, x, bs.ofLogits(loss), a.ascent.eot)

	var gradSum ownedTensor
	defer gradSum.free()
	if a.ascent.momentum {
		gradSum.set(s, w.Get(stagedGradSum))
	}
	next := a.ascent.advance(s, x, a.ascent.direction(s, eval.grad, &gradSum), bs.x)
	if a.ascent.momentum {
		w.Set(s, stagedGradSum, gradSum.tensor)
	}

	peaks := s.Call("maximum", w.Get(GradientPeaks), bs.gradPeak.tensor)
	if a.ascent.earlyStop {
		predicted := s.Call("argmax", eval.logits, 1)
		resists := s.Call("eq.Tensor", predicted, labels)
		if host.targets != nil {
			resists = s.Call("ne.Tensor", predicted, targets)
		}
		wasActive := w.Get(stagedActive)
		isActive := s.Call("logical_and", wasActive, s.Reshape(resists, -1, 1, 1, 1))
		next = s.Where(isActive, next, x)
		peaks = s.Where(wasActive, peaks, w.Get(GradientPeaks))
		w.Set(s, stagedActive, isActive)
		w.Set(s, stagedMoves, s.Call("add.Tensor", w.Get(stagedMoves), isActive))
	}

	w.Set(s, GradientPeaks, peaks)
	w.Set(s, AdversarialImages, next)
}
