package train

import (
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/ops"
	"mp/run/metrics/score"
)

// Stepper performs training steps on a State. A step is BeginStep, ComputeShard for each of the
// worker's shards, and then either an all-reduce followed by Commit or, if one GPU has all shards,
// CommitLocal.
//
// The state does not change before the commit. Computed shards stay valid until then, so a step
// that was interrupted can reuse them.
type Stepper struct {
	Buffers *Buffers  // each shard's vector (gradients, running statistics and metrics), and their sum
	Ahead   Lookahead // for --adv-ahead

	state    *State
	runner   *shardRunner // computes one shard
	updater  updater
	graph    stepGraph // runs all shards of a step as one CUDA graph
	pipeline pipeline  // steps of CommitLocal whose results the host has not read yet

	gradNorm    float64        // of the last observed update, before clipping
	pendingNorm *ops.AsyncRead // asynchronous read of the last Commit's gradient norm; nil once it is observed
}

func newStepper(state *State) *Stepper {
	buffers := &Buffers{env: state.env, totalShards: state.Job.Spec.Shards, shards: map[int]*Vector{}}
	runner := newShardRunner(state, buffers)
	sp := &Stepper{
		Buffers: buffers, state: state, runner: runner, updater: updater{state, buffers},
		graph: stepGraph{runner: runner, buffers: buffers},
	}
	sp.Ahead = Lookahead{runner: runner, graph: attackGraph{step: &sp.graph}}
	return sp
}

// allocate creates the tensors that are reused by all steps. The state must be allocated.
func (sp *Stepper) allocate(s *ops.Scope) {
	sp.runner.backup.allocate(s, sp.state.Model)
	sp.Buffers.allocate(s, sp.state)
	sp.pipeline.allocate(s, sp.state)
	sp.runner.adversary.allocate(s)
}

// freeHostMemory releases pinned memory. The device must be idle.
func (sp *Stepper) freeHostMemory() {
	sp.pendingNorm.Free()
	sp.Buffers.freePinned()
}

// free releases the tensors, also after a failed allocate. It must run on the device's thread.
func (sp *Stepper) free() {
	sp.Buffers.free()
	sp.Ahead.graph.free()
	sp.graph.free()
	sp.pipeline.free()
	sp.runner.free()
}

// BeginStep starts a step with the given number of ComputeShard calls. local reports whether it ends with CommitLocal.
func (sp *Stepper) BeginStep(shards int, local bool) {
	sp.Buffers.memory.stepShards = len(sp.Buffers.computed) + shards
	sp.runner.freeWeightCache() // of an interrupted step
	sp.graph.beginStep(stepShape{shards, local})
}

// ComputeShard computes a shard's gradients, running statistics and metrics into its vector in Buffers. Gradients and
// statistics are weighted by the shard's fraction of the batch. Shards are independent: each starts from the state
// before the step and restores it.
//
// On a GPU the work is only enqueued; with a CUDA graph that happens at the step's last shard. ready, which may be nil,
// signals which ranges of the vector are final. Canceling ctx only interrupts an attack, between two of its steps.
func (sp *Stepper) ComputeShard(ctx context.Context, b *loader.Batch, ready *ReadySignal) error {
	packed, err := sp.runner.packInputs(b, sp.state.Position)
	if err != nil {
		return err
	}
	if sp.graph.canStage(b) {
		return sp.graph.stageShard(ctx, b, packed, ready)
	}
	err = sp.runner.runEager(ctx, b, packed, ready)
	if isLast := len(sp.Buffers.computed) >= sp.Buffers.memory.stepShards; isLast || err != nil {
		sp.runner.freeWeightCache()
	}
	return err
}

// Commit updates the state with the sum of all shards' vectors, and returns the step's metrics. sampleState is
// nil unless the update has one; see Job.HasSampleState. The result does not depend on how the sum was computed.
func (sp *Stepper) Commit(sum []float32, sampleState []int32) (score.BatchMetrics, error) {
	return sp.commit(sum, sampleState, func() error {
		return sp.state.env.Device.Do(context.Background(), func(s *ops.Scope) error {
			sp.Buffers.setSum(s, sum)
			sp.startNormRead(s, sp.updater.apply(s, torch.Tensor{}))
			return s.Err()
		})
	})
}

// startNormRead starts to copy the gradient norm, if it is defined, to the host.
func (sp *Stepper) startNormRead(s *ops.Scope, norm torch.Tensor) {
	if ops.Defined(norm) {
		sp.pendingNorm.Free()
		sp.pendingNorm = s.ReadAsync(norm)
	}
}

// commit is Commit with a function that updates the device's tensors.
func (sp *Stepper) commit(sum []float32, sampleState []int32, update func() error) (score.BatchMetrics, error) {
	if err := sp.checkLossScale(); err != nil {
		return score.BatchMetrics{}, err
	}
	st := sp.state
	tally := sp.state.maskOverflowedLoss(score.ReadLimbs(sum[sp.Buffers.Layout.Tally:]))
	err := update()
	pos := st.Position
	if err := sp.finishUpdate(err); err != nil {
		return score.BatchMetrics{}, err
	}
	st.History.Ledger.addUpdate(st.Job, pos, tally)
	st.setSampleState(pos, sampleState)
	return tally, nil
}

// finishUpdate advances the position after an update that returned err, marks the state as changed
// in its Origin, and recycles the shards' vectors. A failed update may have been applied in part,
// so it invalidates the state.
func (sp *Stepper) finishUpdate(err error) error {
	st := sp.state
	st.Origin.WeightsModified = true
	if err != nil {
		st.Valid = false
		return fmt.Errorf("update the weights: %w", WithAdvice(err))
	}
	st.Position = st.Job.NextPosition(st.Position)
	st.Origin.Advanced = true
	sp.Buffers.releaseShards()
	return nil
}

// flush waits until the host has the results of all updates.
func (sp *Stepper) flush() error {
	if err := sp.Synchronize(0); err != nil {
		return err
	}
	return sp.syncLossScale()
}

// reset prepares for the state to be overwritten: no result of an earlier step may arrive afterwards.
func (sp *Stepper) reset() {
	_ = sp.syncLossScale() // An error concerns the state that is being replaced.
	sp.runner.attacked.invalidate()
	sp.Buffers.releaseShards()
}

// endEpoch waits for all updates, fails if the fp16 loss scale has fallen too far, warns if most
// updates were skipped, clears the diagnostics of the training attack, resets the previous weights, and updates the tables of a training method.
func (sp *Stepper) endEpoch() error {
	if err := sp.Synchronize(0); err != nil {
		return err
	}
	if err := sp.checkLossScale(); err != nil {
		return err
	}
	sp.warnOfSkippedUpdates()
	sp.runner.adversary.resetDiagnostics()
	if err := resetPreviousWeights(sp.state); err != nil {
		return err
	}
	return sp.state.updateMethodTables()
}

// GradientNorm returns the last step's gradient norm before clipping, or 0 if it is not measured.
func (sp *Stepper) GradientNorm() float64 {
	_ = sp.readPendingNorm() // A failed device returns its error from the next operation too.
	return sp.gradNorm
}
