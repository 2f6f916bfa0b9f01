package attack

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// batchState is a batch under attack, or a subset of one. It evaluates the victim and counts the queries.
type batchState struct {
	ctx          context.Context // of the enclosing Perturb call; checked before each pass of the victim
	victim       Victim
	x            torch.Tensor // [N C H W]: the clean images, float32 or float64
	labels       []int64
	targets      []int64 // nil if untargeted
	guideClasses []int64 // classes that the loss of an untargeted attack aims at; may be nil
	keys         []uint64
	randomized   bool // see Batch.Randomized
	queries      []int
	parentRows   []int       // subset only: row of each sample in parent
	parent       *batchState // nil for the full batch
	ownedX       ownedTensor // subset only: owns x
	gradPeak     ownedTensor // full batch only: each sample's largest absolute input gradient so far

	cleanOutputs  map[int]ownedTensor // see FunctionInput.QueryClean
	functionCalls []uint64            // full batch only: see countCall

	searchesInTF32 bool         // see Batch.SearchInTF32
	confirmed      resultBuffer // see confirmFirst
	confirmedRows  []int        // the samples that have an image in it
}

// newBatchState validates b and selects the target classes for the goal g.
func newBatchState(ctx context.Context, s *ops.Scope, v Victim, b Batch, g Goal) (*batchState, error) {
	info, err := ops.Describe(b.X)
	if err != nil {
		return nil, fmt.Errorf("attack: %w", err)
	}
	n := len(b.Labels)
	if len(info.Shape) != 4 || info.Shape[0] != int64(n) || n == 0 {
		return nil, fmt.Errorf("attack: images of shape %v with %d labels, want [N C H W] and N of at least 1: %w",
			info.Shape, n, ErrConfig)
	}
	keysMismatch := b.Keys != nil && len(b.Keys) != n
	targetsMismatch := b.Targets != nil && len(b.Targets) != n
	if keysMismatch || targetsMismatch {
		return nil, fmt.Errorf("attack: %d keys and %d targets for %d images: %w", len(b.Keys), len(b.Targets), n, ErrConfig)
	}

	bs := &batchState{ctx: ctx, victim: v, x: atLeastFloat32(s, b.X), labels: b.Labels, keys: b.Keys, randomized: b.Randomized, queries: make([]int, n)}
	bs.searchesInTF32 = b.SearchInTF32
	if bs.keys == nil {
		bs.keys = make([]uint64, n)
	}

	switch g {
	case Targeted:
		if b.Targets == nil {
			return nil, fmt.Errorf("attack: a targeted attack needs target classes: %w", ErrConfig)
		}
		bs.targets = b.Targets
	case LeastLikely:
		logits := bs.forward(s, bs.x)
		bs.targets = make([]int64, n)
		for i, row := range logits {
			bs.targets[i] = int64(argmin(row))
		}
	case RandomTarget:
		logits := bs.forward(s, bs.x)
		bs.targets = make([]int64, n)
		for i, key := range deriveKeys(bs.keys, streamTarget, 0, 0) {
			if s.Err() != nil {
				break
			}
			rng := generator{key: key}
			bs.targets[i] = int64(rng.intn(len(logits[i]) - 1))
			if bs.targets[i] >= bs.labels[i] { // skip the true class
				bs.targets[i]++
			}
		}
	}
	return bs, s.Err()
}

// subset returns the state of the given rows of bs. The caller must free it.
func (bs *batchState) subset(s *ops.Scope, rows []int) *batchState {
	t := &batchState{ctx: bs.ctx, victim: bs.victim, randomized: bs.randomized, parentRows: rows, parent: bs, queries: make([]int, len(rows))}
	t.searchesInTF32 = bs.searchesInTF32
	t.ownedX.set(s, selectRows(s, bs.x, rows))
	t.x = t.ownedX.tensor
	for _, i := range rows {
		t.labels = append(t.labels, bs.labels[i])
		t.keys = append(t.keys, bs.keys[i])
		if bs.targets != nil {
			t.targets = append(t.targets, bs.targets[i])
		}
		if bs.guideClasses != nil {
			t.guideClasses = append(t.guideClasses, bs.guideClasses[i])
		}
	}
	return t
}

func (bs *batchState) free() {
	bs.ownedX.free()
	bs.gradPeak.free()
	bs.confirmed.free()
	for _, output := range bs.cleanOutputs {
		output.free()
	}
	clear(bs.cleanOutputs)
}

// sanitizeGradient records each sample's largest absolute value of an input gradient [N C H W], and
// returns the gradient with NaN replaced by 0 and infinity by the largest finite value. A single
// non-finite element would otherwise corrupt every norm of its image. It does not synchronize with
// the device.
func (bs *batchState) sanitizeGradient(s *ops.Scope, grad torch.Tensor) torch.Tensor {
	bs.recordGradPeaks(s, maxAbs(s, grad))
	return s.Call("nan_to_num", grad)
}

// recordGradPeaks merges the gradient peaks [N 1 1 1] of the samples into those of the full batch.
func (bs *batchState) recordGradPeaks(s *ops.Scope, peaks torch.Tensor) {
	root := bs
	rows := indexRange(len(bs.labels))
	for ; root.parent != nil; root = root.parent {
		rows = gather(root.parentRows, rows)
	}
	if !ops.Defined(root.gradPeak.tensor) {
		root.gradPeak.set(s, s.Offset(s.Zeros(dtypeOf(bs.x), int64(len(root.labels)), 1, 1, 1), -1))
	}
	if bs == root {
		root.gradPeak.set(s, s.Call("maximum", root.gradPeak.tensor, peaks))
		return
	}
	index := indexTensor(s, rows)
	s.PutRows(root.gradPeak.tensor, index, s.Call("maximum", s.Rows(root.gradPeak.tensor, index), peaks))
}

// query returns the victim's logits for images x of all samples, and counts the pass.
func (bs *batchState) query(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if bs.randomized {
		s.KeyNoise(s.Keys(bs.noiseKeys()))
	}
	for i := range bs.queries {
		bs.addQueries(i, 1)
	}
	return bs.victim.Logits(s, x)
}

// addQueries counts n passes of a sample, here and in all parents.
func (bs *batchState) addQueries(row, n int) {
	bs.queries[row] += n
	if bs.parent != nil {
		bs.parent.addQueries(bs.parentRows[row], n)
	}
}

// totalQueries returns a sample's passes since the start of the attack.
func (bs *batchState) totalQueries(row int) int {
	if bs.parent != nil {
		return bs.parent.totalQueries(bs.parentRows[row])
	}
	return bs.queries[row]
}

// noiseStride separates the noise keys of a sample's passes. It is an arbitrary odd number, unrelated to SplitMix64's increment.
const noiseStride = 0x5851f42d4c957f2d

// noiseKeys returns the keys of a randomised victim's next pass.
func (bs *batchState) noiseKeys() []uint64 {
	keys := deriveKeys(bs.keys, streamNoise, 0, 0)
	for i := range keys {
		keys[i] += uint64(bs.totalQueries(i)) * noiseStride
	}
	return keys
}

// objective returns the loss l, other than KL, for the samples' goal. It is valid as long as s.
func (bs *batchState) objective(s *ops.Scope, l Loss) lossFunc {
	var targets torch.Tensor
	if bs.targets != nil {
		targets = classTensor(s, bs.targets)
	}
	return objective(l, classTensor(s, bs.labels), targets)
}

// checkErr fails the scope if the context is cancelled, and returns the scope's error.
func (bs *batchState) checkErr(s *ops.Scope) error {
	if err := bs.ctx.Err(); err != nil {
		s.Fail(err)
	}
	return s.Err()
}

// forward evaluates the victim on x without a gradient, and returns N rows of K logits.
func (bs *batchState) forward(s *ops.Scope, x torch.Tensor) [][]float64 {
	if bs.checkErr(s) != nil {
		return nil
	}
	c := s.Child()
	defer c.Close()
	var out [][]float64
	c.NoGrad(func() { out = bs.readLogits(c, bs.query(c, x)) })
	return out
}

// readLogits copies logits [N K] to the host; see splitLogits.
func (bs *batchState) readLogits(s *ops.Scope, logits torch.Tensor) [][]float64 {
	return bs.splitLogits(s, ops.Values[float64](s, logits))
}

// splitLogits returns the rows of logits [N K]. It fails the scope if a logit is non-finite or a
// label or target is out of range.
func (bs *batchState) splitLogits(s *ops.Scope, flat []float64) [][]float64 {
	if s.Err() != nil {
		return nil
	}
	n := len(bs.labels)
	if len(flat) == 0 || len(flat)%n != 0 {
		s.Fail(fmt.Errorf("attack: the model returned %d logits for %d images", len(flat), n))
		return nil
	}

	k := len(flat) / n
	isClass := func(c int64) bool { return c >= 0 && c < int64(k) }
	out := make([][]float64, n)
	for i := range out {
		out[i] = flat[i*k : (i+1)*k]
		for _, v := range out[i] {
			if math.IsNaN(v) || math.IsInf(v, 0) {
				s.Fail(fmt.Errorf("attack: model output contains %[2]v for sample %[1]d", i, v))
				return nil
			}
		}
		label := bs.labels[i]
		hasValidTarget := bs.targets == nil || isClass(bs.targets[i])
		if !isClass(label) || !hasValidTarget {
			s.Fail(fmt.Errorf("attack: sample %d: label %d or its target is out of range for a model with %d classes: %w",
				i, label, k, ErrConfig))
			return nil
		}
	}
	return out
}

// isFooled reports whether the logits of sample i meet the attack's goal.
func (bs *batchState) isFooled(i int, row []float64) bool {
	if bs.targets != nil {
		return int64(argmax(row)) == bs.targets[i]
	}
	return int64(argmax(row)) != bs.labels[i]
}

// evaluation is the loss and its input gradient at one iterate. The tensors belong to the scope
// passed to lossAndGrad. They are detached, so that an iterate that is computed from them keeps no autograd graph.
type evaluation struct {
	grad   torch.Tensor // [N C H W]; losses are summed, so each image's gradient is independent of the others
	logits torch.Tensor // [N K]
	loss   torch.Tensor // [N]
}

// imageObjective maps images to the losses [N] that an attack maximises, and to the victim's logits [N K].
type imageObjective func(s *ops.Scope, x torch.Tensor) (losses, logits torch.Tensor)

// ofLogits returns the objective of a loss that depends only on the logits.
func (bs *batchState) ofLogits(lossFn lossFunc) imageObjective {
	return func(s *ops.Scope, x torch.Tensor) (losses, logits torch.Tensor) {
		logits = bs.query(s, x)
		return lossFn(s, logits), logits
	}
}

// lossAndGrad evaluates the loss at x and its gradient with respect to x only.
func (bs *batchState) lossAndGrad(s *ops.Scope, x torch.Tensor, lossFn lossFunc) evaluation {
	return bs.differentiate(s, x, bs.ofLogits(lossFn))
}

// differentiate is lossAndGrad for any objective.
func (bs *batchState) differentiate(s *ops.Scope, x torch.Tensor, f imageObjective) evaluation {
	if bs.checkErr(s) != nil {
		return evaluation{}
	}
	defer bs.enterSearch(s)()
	c := s.Child()
	defer c.Close()

	leaf := c.Leaf(x)
	losses, logits := f(c, leaf)
	grad := bs.sanitizeGradient(c, c.Grad(c.Sum(losses), leaf)[0])
	logits = c.Call("detach", logits)
	losses = c.Call("detach", losses)
	return evaluation{moveToParent(s, c, grad), moveToParent(s, c, logits), moveToParent(s, c, losses)}
}

// lossAndGradEOT is differentiate with the gradient summed over several passes (expectation over
// transformation), for randomised networks. The logits and losses are those of the last pass.
func (bs *batchState) lossAndGradEOT(s *ops.Scope, x torch.Tensor, f imageObjective, passes int) evaluation {
	eval := bs.differentiate(s, x, f)
	for range passes - 1 {
		sum := eval.grad
		eval = bs.differentiate(s, x, f)
		eval.grad = s.Call("nan_to_num", s.Add(sum, eval.grad)) // the sum may overflow
	}
	return eval
}

// moveToParent moves t from the child scope c to its parent s.
func moveToParent(s, c *ops.Scope, t torch.Tensor) torch.Tensor {
	if c.Err() != nil {
		return torch.Tensor{}
	}
	return s.Adopt(c.Release(t))
}

// selectRows returns the given rows of x.
func selectRows(s *ops.Scope, x torch.Tensor, rows []int) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	return s.Rows(x, indexTensor(s, rows))
}

// indexTensor converts row indices to an int64 tensor.
func indexTensor(s *ops.Scope, rows []int) torch.Tensor {
	v := make([]int64, len(rows))
	for i, row := range rows {
		v[i] = int64(row)
	}
	return ops.From(s, v, int64(len(v)))
}

// cloneTensor returns a copy of x that is safe to modify in place.
func cloneTensor(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.Scale(x, 1) }

// indexRange returns the indices 0 to n-1.
func indexRange(n int) []int {
	out := make([]int, n)
	for i := range out {
		out[i] = i
	}
	return out
}
