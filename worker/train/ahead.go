package train

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/ops"
	"mp/run/job"
)

// With --adv-ahead, step t is attacked with the weights and running statistics from before update t-1, so a worker can
// do that during the all-reduce of step t-1. Its result is only a cache: State.previous lets any worker repeat the attack.

// savePreviousWeights must precede each update. report is as for updater.apply.
func savePreviousWeights(s *ops.Scope, st *State, report torch.Tensor) {
	switch {
	case st.previous == nil:
	case ops.Defined(report):
		st.previous.ResetUnless(s, s.Narrow(report, 0, reportStopped, 1))
	default:
		st.previous.Reset(s)
	}
}

// resetPreviousWeights makes the first step of the next epoch attack the current weights.
func resetPreviousWeights(st *State) error {
	if st.previous == nil {
		return nil
	}
	return st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		st.previous.Reset(s)
		return s.Err()
	})
}

// attackCache holds the attacked images of all of a worker's shards of one step.
type attackCache struct {
	isUsed      bool     // the job attacks ahead, and the view has an all-reduce to overlap
	position    Position // of the update that trains on the images
	shards      []int
	totalShards int
	images      map[int]torch.Tensor // flat, by shard; they keep their addresses, which CUDA graphs require
}

// suits reports whether the cache has buffers for the shards that b is prepared for.
func (c *attackCache) suits(b *Buffers) bool {
	return c.totalShards == b.totalShards && slices.Equal(c.shards, b.memory.shards)
}

func (c *attackCache) holds(b *Buffers, p Position) bool { return c.position == p && c.suits(b) }

func (c *attackCache) invalidate() { c.position = NoPosition }

func (c *attackCache) allocate(s *ops.Scope, j *Job, b *Buffers) {
	c.free()
	images := (j.Spec.BatchSize + b.totalShards - 1) / b.totalShards
	length := int64(images * j.Input.Channels * j.Sizes.Max() * j.Sizes.Max())
	c.images = map[int]torch.Tensor{}
	for _, shard := range b.memory.shards {
		c.images[shard] = s.Release(s.Zeros(ops.Float32, length))
	}
	if s.Err() == nil {
		c.shards = b.memory.shards
		c.totalShards = b.totalShards
	}
}

func (c *attackCache) free() {
	for _, t := range c.images {
		ops.Free(t)
	}
	*c = attackCache{isUsed: c.isUsed, position: NoPosition}
}

// Lookahead attacks a step before it is computed.
type Lookahead struct {
	runner *shardRunner
	graph  attackGraph
}

// CanAttack reports whether the step at p is attacked with the current weights, and Attack has yet to do so.
// That may hold for the next step of the epoch, and for the current one if it is the first.
func (l *Lookahead) CanAttack(p Position) bool {
	r := l.runner
	st := r.state
	if !r.attacked.isUsed || len(r.buffers.memory.shards) == 0 || r.attacked.holds(r.buffers, p) {
		return false
	}
	if !r.adversary.phase(p).perturbsImages {
		return false
	}
	if p == st.Position {
		return st.Job.isEpochStart(p) && len(r.buffers.computed) == 0
	}
	return !st.Job.ValidationDue(p) && st.Job.ShardsAt(p) == r.buffers.totalShards
}

// IsEager reports whether the next Attack launches each kernel, and neither captures nor frees a CUDA graph.
func (l *Lookahead) IsEager() bool {
	mayCapture := l.runner.state.env.Device.GraphsEnabled() && l.graph.isCaptureDue()
	return l.graph.graph == nil && !mayCapture
}

// Attack attacks batches, all of this worker's non-empty shards of the step at p, and keeps the images for
// ComputeShard. It changes neither the state nor Buffers, so an all-reduce may be running. A GPU only enqueues the work.
func (l *Lookahead) Attack(ctx context.Context, p Position, batches []*loader.Batch) (err error) {
	r := l.runner
	if !r.attacked.suits(r.buffers) {
		if err := r.enqueue(func(s *ops.Scope) { r.attacked.allocate(s, r.state.Job, r.buffers) }); err != nil {
			return fmt.Errorf("allocate the attacked images: %w", err)
		}
	}

	r.attacked.position = p // kindOf now returns the buffers to fill.
	if len(batches) > 0 && l.graph.step.canCapture(batches[0], p) {
		err = l.graph.run(ctx, p, batches)
	} else {
		err = r.attackEagerly(ctx, p, batches)
	}
	if err != nil {
		r.attacked.invalidate()
	}
	return err
}

func (r *shardRunner) attackEagerly(ctx context.Context, p Position, batches []*loader.Batch) error {
	defer r.freeWeightCache()
	for _, b := range batches {
		packed, err := r.packInputs(b, p)
		if err != nil {
			return err
		}
		err = r.enqueue(func(s *ops.Scope) {
			r.useWeightCache(s)
			r.adversary.attackAhead(ctx, s, uploadInputs(s, r.kindOf(b, p), b, packed))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// attackAhead fills in.phase.cache, with the current weights.
func (a *adversary) attackAhead(ctx context.Context, s *ops.Scope, in shardInputs) {
	m := a.state.Model
	a.attackWith(ctx, s, in, flatWeights{params: m.Params.Buffer(), statistics: m.Buffers.Buffer()})
}

// findOrRepeatAttack returns the images [N C S S] of attackAhead, from the cache or with the previous weights.
func (a *adversary) findOrRepeatAttack(ctx context.Context, s *ops.Scope, in shardInputs) torch.Tensor {
	if !ops.Defined(in.phase.cache) {
		previous := a.state.previous
		in.phase.cache = s.Zeros(in.images.Dtype(), ops.Numel(in.images.Shape()))
		a.attackWith(ctx, s, in, flatWeights{params: previous.Weights(), statistics: previous.Statistics()})
	}
	return a.viewAttacked(s, in)
}

// flatWeights are buffers with the layouts of Model.Params and Model.Buffers.
type flatWeights struct{ params, statistics torch.Tensor }

// attackWith fills in.phase.cache. It substitutes even the model's own weights, so that both callers run the same kernels.
func (a *adversary) attackWith(ctx context.Context, parent *ops.Scope, in shardInputs, w flatWeights) {
	s := parent.Child()
	defer s.Close()
	s.KeyNoise(in.attack.keys)                          // The noise of the training pass must not depend on whether the attack precedes it.
	if a.state.Job.Spec.AdvBatchNorm == job.NormTrain { // Its passes update them.
		w.statistics = s.Scale(w.statistics, 1)
	}

	m := a.state.Model
	params := m.Params.Views(s, w.params)
	statistics := m.Buffers.Views(s, w.statistics)
	if s.Err() != nil {
		return
	}
	s.WeightCache().AddViews(m.Params, w.params, params)
	s.WeightCache().AddViews(m.Buffers, w.statistics, statistics)
	defer m.Params.Substitute(params)()
	defer m.Buffers.Substitute(statistics)()

	s.CopyInto(a.viewAttacked(s, in), a.perturbImages(ctx, s, in))
}

// viewAttacked returns in.phase.cache as images [N C S S] in the job's memory format.
func (a *adversary) viewAttacked(s *ops.Scope, in shardInputs) torch.Tensor {
	shape := in.images.Shape()
	flat := s.Narrow(in.phase.cache, 0, 0, ops.Numel(shape))
	if !a.state.Job.Spec.ChannelsLast || shape[1] == 1 {
		return s.Reshape(flat, shape...)
	}
	return s.Permute(s.Reshape(flat, shape[0], shape[2], shape[3], shape[1]), 0, 3, 1, 2)
}
