package train

import (
	"context"
	"errors"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/model"
	"mp/ops"
	"mp/run/metrics/score"
)

// shardRunner runs the attack, forward pass and backward pass of a shard. It leaves the state unchanged, also on failure.
type shardRunner struct {
	state       *State
	buffers     *Buffers
	backup      modelBackup
	adversary   *adversary       // runs the training attack; nil in natural (non-adversarial) training
	method      *methodRunner    // replaces the attack and the loss; nil without --training-method
	readyEvents *ops.ReadyEvents // of the last eager backward pass
	weights     *ops.WeightCache // shared by the calls of runEager in one step
	attacked    attackCache
}

func newShardRunner(state *State, buffers *Buffers) *shardRunner {
	r := &shardRunner{state: state, buffers: buffers}
	if state.Job.isAdversarial() {
		r.adversary = &adversary{state: state, backup: &r.backup}
	}
	if state.Job.method != nil {
		r.method = &methodRunner{state: state}
	}
	return r
}

func (r *shardRunner) useWeightCache(s *ops.Scope) {
	if r.weights == nil {
		r.weights = r.state.Model.NewWeightCache(s.Device())
	}
	s.SetWeightCache(r.weights)
}

func (r *shardRunner) freeWeightCache() {
	r.weights.Free()
	r.weights = nil
}

func (r *shardRunner) free() {
	r.freeWeightCache()
	r.readyEvents.Free()
	r.readyEvents = nil
	r.attacked.free()
	r.backup.free()
	r.adversary.free()
	r.method.free()
}

// shardOutput is the destination of a shard's results.
type shardOutput struct {
	// receives the gradients, running statistics and metrics
	vector *Vector
	index  int          // of the shard in the step report, the tensor from which the host reads the metrics
	ready  *ReadySignal // announces finished gradients to the all-reduce; may be nil
}

// forwardResult is the result of a shard's forward pass.
type forwardResult struct {
	logits torch.Tensor // [N K], of the images that the loss is computed on
	loss   torch.Tensor // mean over the shard

	// Set only by a training method, which leaves the model unchanged:
	statistics torch.Tensor // the running statistics after the shard
	rows       torch.Tensor // the bytes of the rows to store, if any

	// Set only in free adversarial training:
	images torch.Tensor // the leaf whose gradient updates the perturbation
	signs  torch.Tensor // [N C S S]; the perturbation is eps times this
}

// runEager computes a shard without a CUDA graph, and marks it as computed. packed holds its
// serialized inputs other than the images.
func (r *shardRunner) runEager(ctx context.Context, b *loader.Batch, packed []byte, ready *ReadySignal) error {
	vector, err := r.buffers.Reserve(context.Background(), b.Shard)
	if err != nil {
		return err
	}
	err = r.enqueue(func(s *ops.Scope) {
		r.useWeightCache(s)
		in := uploadInputs(s, r.kindOf(b, r.state.Position), b, packed)
		sampleState := r.compute(ctx, s, in, shardOutput{vector, len(r.buffers.computed), r.attachReadyEvents(ready)})
		vector.SampleState = r.readSampleState(s, sampleState)
		r.buffers.memory.accumulate(s, len(r.buffers.computed), b.Shard) // last, because enqueue repeats what runs out of memory
	})
	if err == nil {
		r.buffers.markComputed(shardInfoOf(b))
	}
	return err
}

// compute enqueues the attack, forward pass, metrics and backward pass. It returns the bytes of the shard's sample
// state, or an undefined tensor.
func (r *shardRunner) compute(ctx context.Context, s *ops.Scope, in shardInputs, out shardOutput) (sampleState torch.Tensor) {
	if s.Err() != nil { // An earlier shard of the step failed. Keep its backup, which has not been restored yet.
		return torch.Tensor{}
	}
	st := r.state
	layout := r.buffers.Layout
	vector := out.vector.Tensor
	if st.scaler != nil {
		st.scaler.ResetChecks(s)
	}
	s.KeyNoise(in.keys)
	in.images = st.Job.addNoise(s, in.images, in.keys)
	result := r.forward(ctx, s, in, vector)
	loss, statistics, objective := r.scaleLoss(s, result, in.n)
	limbs := s.To(s.Narrow(vector, 0, int64(layout.Tally), score.NumLimbs), ops.Float32) // aliases vector, except with Env.Float64
	if st.Job.Spec.IsUnsupervised() {
		result.logits, in.labels = newUnscoredLogits(s, in.n)
	}
	s.WriteMetrics(result.logits, in.labels, loss, in.hash, r.buffers.report, reportOffset(out.index), limbs)
	if layout.Stats > 0 {
		s.CopyInto(s.Narrow(vector, 0, int64(layout.Grads), int64(layout.Stats)), s.Scale(statistics, in.weight))
	}
	if s.Err() != nil { // Do not signal metrics that were not written.
		return torch.Tensor{}
	}
	signals := out.ready.beginBackward()
	signals.Overflow = st.scaler != nil
	imageGrad := s.GradIntoWithInput(s.Scale(objective, in.weight), st.Model.Params, vector, signals, result.images)
	sampleState = result.rows
	if r.adversary != nil {
		sampleState = r.adversary.nextSigns(s, in, result.signs, imageGrad)
	}
	r.backup.restore(s) // The backward pass needs the model as the forward pass left it.
	return sampleState
}

// forward computes the logits and loss of a shard, after the attack if the job has one. A training method also
// writes to the shard's vector.
func (r *shardRunner) forward(ctx context.Context, s *ops.Scope, in shardInputs, vector torch.Tensor) forwardResult {
	if r.method != nil {
		return r.method.forward(ctx, s, in, r.buffers.Layout.methodSums(s, vector))
	}
	r.backup.saveStatistics(s)
	if r.adversary != nil {
		return r.adversary.forward(ctx, s, in)
	}
	logits := r.state.forward(s, in.images, model.Mode{Train: true, Keys: in.keys})
	return forwardResult{logits: logits, loss: s.CrossEntropy(logits, in.targets, r.state.Job.lossSmoothing(), ops.ReduceMean)}
}

// enqueue runs f on the device. If f fails, enqueue restores the model, or invalidates the state if that fails too.
func (r *shardRunner) enqueue(f func(s *ops.Scope)) error {
	device := r.state.env.Device
	err := device.DoWithOOMRetry(context.Background(), func(s *ops.Scope) error {
		r.backup.restore(s) // This may be the retry after an out-of-memory error.
		f(s)
		return s.Err()
	})
	if err == nil {
		return nil
	}
	restoreErr := device.Do(context.Background(), func(s *ops.Scope) error {
		r.backup.restore(s)
		return s.Err()
	})
	if restoreErr != nil {
		r.state.Valid = false
		return errors.Join(err, fmt.Errorf("restore the state: %w", restoreErr))
	}
	return err
}

// attachReadyEvents gives ready new CUDA events for an eager backward pass into device memory, and
// returns it.
func (r *shardRunner) attachReadyEvents(ready *ReadySignal) *ReadySignal {
	if ready != nil && r.state.env.DeviceBuffers {
		r.readyEvents.Free()
		r.readyEvents = ops.NewReadyEvents(false)
		ready.Events = r.readyEvents
	}
	return ready
}

// modelBackup undoes a shard's changes to the model: updated running statistics and adversarially perturbed weights.
type modelBackup struct {
	model      *model.Model
	statistics torch.Tensor
	weights    torch.Tensor // undefined until the first saveWeights

	statisticsDirty, weightsDirty bool // restore has work to do
}

func (b *modelBackup) allocate(s *ops.Scope, m *model.Model) {
	b.model = m
	b.statistics = s.Release(s.Call("zeros_like", m.Buffers.Buffer()))
}

func (b *modelBackup) free() {
	ops.Free(b.statistics)
	ops.Free(b.weights)
}

func (b *modelBackup) saveStatistics(s *ops.Scope) {
	s.CopyInto(b.statistics, b.model.Buffers.Buffer())
	b.statisticsDirty = s.Err() == nil
}

func (b *modelBackup) saveWeights(s *ops.Scope) {
	if !ops.Defined(b.weights) { // The first call is in an eager step, so this memory does not belong to a CUDA graph.
		b.weights = s.Release(s.Call("zeros_like", b.model.Params.Buffer()))
	}
	s.CopyInto(b.weights, b.model.Params.Buffer())
	b.weightsDirty = s.Err() == nil
}

// restore writes back what was saved since the last successful restore.
func (b *modelBackup) restore(s *ops.Scope) {
	if b.weightsDirty {
		b.model.Params.CopyFrom(s, b.weights)
	}
	if b.statisticsDirty {
		s.CopyInto(b.model.Buffers.Buffer(), b.statistics)
	}
	if s.Err() == nil {
		b.weightsDirty = false
		b.statisticsDirty = false
	}
}
