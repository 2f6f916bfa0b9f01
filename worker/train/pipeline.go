package train

import (
	"context"
	"errors"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/ops"
	"mp/run/metrics/score"
)

// A GPU that has all shards runs entire steps without synchronizing: the gradients, their sum and the update stay on
// the device. The host enqueues the next step before it reads the previous step's report, a small tensor with the
// shards' metrics, the gradient norm and a flag for non-finite values. The weights are bit-identical to those of
// Commit.

// pipeline tracks the steps whose reports the host has not read yet. There are at most two.
type pipeline struct {
	pending    []pendingStep // oldest first
	backups    [2]statisticsBackup
	nextBackup int                // index in backups for the next step
	tally      score.BatchMetrics // of the reports that were read since TakeTally
}

// statisticsBackup holds the running statistics of the model and the EMA before a step. A suppressed update still changes
// them, so a rollback needs this copy.
type statisticsBackup struct{ model, ema torch.Tensor }

// pendingStep is an enqueued step.
type pendingStep struct {
	pos         Position // before the step
	shards      []shardInfo
	sampleState []int32 // see Job.HasSampleState
	report      *ops.AsyncRead
	backupIndex int // index in pipeline.backups
}

// shardReport is a shard's entry in the step report.
type shardReport struct{ top1, top5, meanLoss float64 }

func readShardReport(report []float64, i int) shardReport {
	values := report[reportOffset(i):]
	return shardReport{top1: values[0], top5: values[1], meanLoss: values[2]}
}

func (p *pipeline) allocate(s *ops.Scope, st *State) {
	for i := range p.backups {
		b := &p.backups[i]
		b.model = s.Release(s.Zeros(ops.Float32, st.Model.Buffers.Len()))
		if st.ema != nil {
			b.ema = s.Release(s.Zeros(ops.Float32, st.Model.Buffers.Len()))
		}
	}
}

func (p *pipeline) free() {
	for _, step := range p.pending {
		step.report.Free()
	}
	for _, b := range p.backups {
		ops.Free(b.model)
		ops.Free(b.ema)
	}
	*p = pipeline{}
}

// CanCommitLocal reports whether the device supports CommitLocal.
func (sp *Stepper) CanCommitLocal() bool {
	env := sp.state.env
	return env.DeviceBuffers && env.Device.SupportsAsyncStep()
}

// CommitLocal is Commit for a worker that has computed all shards. It enqueues their sum and the update, and advances the
// position. sampleState takes effect in Synchronize, so if it is not nil, Synchronize(0) must precede the next step.
func (sp *Stepper) CommitLocal(sampleState []int32) (err error) {
	if err := sp.checkLossScale(); err != nil {
		return err
	}
	p := &sp.pipeline
	buffers := sp.Buffers
	step := pendingStep{pos: sp.state.Position, shards: buffers.computed, sampleState: sampleState, backupIndex: p.nextBackup}
	if !sp.graph.sumEnqueued {
		err = sp.runner.enqueue(func(s *ops.Scope) { buffers.sumOnDevice(s, buffers.computed) })
	}
	if err == nil {
		err = sp.state.env.Device.Do(context.Background(), func(s *ops.Scope) error { return sp.enqueueUpdate(s, &step) })
	}
	if err := sp.finishUpdate(err); err != nil {
		return err
	}
	p.pending = append(p.pending, step)
	p.nextBackup = 1 - p.nextBackup
	return nil
}

// enqueueUpdate enqueues the backup of the statistics, the update, and the read of the report.
func (sp *Stepper) enqueueUpdate(s *ops.Scope, step *pendingStep) error {
	st := sp.state
	report := sp.Buffers.report
	backup := sp.pipeline.backups[step.backupIndex]
	s.CopyInto(backup.model, st.Model.Buffers.Buffer())
	if st.ema != nil {
		s.CopyInto(backup.ema, st.ema.Statistics())
	}
	if norm := sp.updater.apply(s, report); ops.Defined(norm) {
		s.CopyInto(s.Narrow(report, 0, reportNorm, 1), norm)
	}
	step.report = s.ReadAsync(report)
	return s.Err()
}

// Synchronize reads reports until at most maxPending steps are pending, and applies each to the
// ledger, the loss scale and the sample state. If a step had a non-finite value, it rolls the state back to
// before that step and returns an *allreduce.NotFiniteError.
func (sp *Stepper) Synchronize(maxPending int) error {
	p := &sp.pipeline
	st := sp.state
	for len(p.pending) > maxPending {
		step := p.pending[0]
		report, err := step.report.Values(reportOffset(sp.Buffers.totalShards))
		if err != nil {
			st.Valid = false
			return fmt.Errorf("read the report of update %d: %w", step.pos.Step+1, err)
		}
		if report[reportStopped] != 0 {
			return sp.rollBack(report)
		}
		tally := sp.state.maskOverflowedLoss(step.tally(report))
		st.setSampleState(step.pos, step.sampleState)
		sp.observeNorm(report[reportNorm])
		st.History.Ledger.addUpdate(st.Job, step.pos, tally)
		p.tally.Add(tally)
		p.pending = p.pending[1:]
	}
	return nil
}

// tally sums the metrics of the step's shards.
func (step *pendingStep) tally(report []float64) (sum score.BatchMetrics) {
	for i, info := range step.shards {
		r := readShardReport(report, i)
		shard := score.BatchMetrics{Images: uint64(info.images), Top1: uint64(r.top1), Top5: uint64(r.top5), Hash: info.hash}
		shard.SetLoss(r.meanLoss*float64(info.images), info.images)
		sum.Add(shard)
	}
	return sum
}

// rollBack restores the state before the oldest pending step, whose report shows a non-finite value.
// It discards all pending steps, and always returns an *allreduce.NotFiniteError.
func (sp *Stepper) rollBack(report []float64) error {
	p := &sp.pipeline
	st := sp.state
	failed := p.pending[0]
	cause := &allreduce.NotFiniteError{Rank: -1, Element: sp.Buffers.Layout.Tally}
	for i, info := range failed.shards {
		if loss := readShardReport(report, i).meanLoss; math.IsNaN(loss) || math.IsInf(loss, 0) {
			cause.Rank = 0
			cause.Shard = info.shard
			break
		}
	}
	err := st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		backup := p.backups[failed.backupIndex]
		st.Model.Buffers.CopyFrom(s, backup.model)
		if st.ema != nil {
			s.CopyInto(st.ema.Statistics(), backup.ema)
		}
		st.optimizer.UncountSteps(len(p.pending))
		s.CopyInto(sp.Buffers.report, s.Zeros(ops.Float64, int64(len(report))))
		return s.Err()
	})
	for _, step := range p.pending[1:] {
		step.report.Free()
	}
	st.Position = failed.pos
	p.pending = nil
	p.nextBackup = failed.backupIndex
	sp.Buffers.releaseShards()
	if err != nil {
		st.Valid = false
		return errors.Join(cause, err)
	}
	return cause
}

// CommittedPosition returns the latest position that cannot be rolled back.
func (sp *Stepper) CommittedPosition() Position {
	if pending := sp.pipeline.pending; len(pending) > 0 {
		return pending[0].pos
	}
	return sp.state.Position
}

// DiscardShards discards the current step's computed shards and clears the report.
func (sp *Stepper) DiscardShards() {
	sp.Buffers.releaseShards()
	// A failed device returns its error from the next operation too.
	_ = sp.state.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		s.Call("zero_", sp.Buffers.report)
		return s.Err()
	})
}

// TakeTally returns the metrics that Synchronize has read since the last call.
func (sp *Stepper) TakeTally() score.BatchMetrics {
	t := sp.pipeline.tally
	sp.pipeline.tally = score.BatchMetrics{}
	return t
}
