package train

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/method"
	"mp/model/optim"
	"mp/ops"
)

// updater enqueues the device's work of an update, from the sum of the shards' vectors.
type updater struct {
	state   *State
	buffers *Buffers
}

// apply updates the weights, running statistics and EMA from Buffers.Sum. If report, the
// tensor with the step's outcome, is defined, its flag for non-finite values suppresses the update.
// The result is the gradient norm, or undefined without clipping and loss scaling.
func (u updater) apply(s *ops.Scope, report torch.Tensor) (norm torch.Tensor) {
	savePreviousWeights(s, u.state, report)
	norm = u.computeNorm(s)
	u.state.optimizer.Step(s, u.buffers.summedGrads(s), u.newUpdate(s, report, norm))
	u.accumulateMethodSums(s, report)
	return norm
}

// computeNorm returns the norm of the summed gradients, or an undefined tensor without clipping and loss scaling.
func (u updater) computeNorm(s *ops.Scope) torch.Tensor {
	if st := u.state; st.Job.Spec.ClipGrad > 0 || st.scaler != nil {
		return s.Norm(u.buffers.summedGrads(s))
	}
	return torch.Tensor{}
}

// newUpdate returns the optimizer's arguments for the current step; see apply.
func (u updater) newUpdate(s *ops.Scope, report, norm torch.Tensor) optim.Update {
	st := u.state
	j := u.state.Job
	layout := u.buffers.Layout
	update := optim.Update{
		LR: j.Schedule.LR(st.updates()), Momentum: j.Schedule.Momentum(st.updates()),
		Scale: 1, Norm: norm, MaxNorm: j.Spec.ClipGrad, EMA: st.ema, StopFlag: report, Scaler: st.scaler,
	}
	if layout.Stats > 0 {
		update.Buffers = st.Model.Buffers.Buffer()
		update.Statistics = s.Narrow(u.buffers.Sum.Tensor, 0, int64(layout.Grads), int64(layout.Stats))
	}
	return update
}

// accumulateMethodSums adds the method's part of Buffers.Sum to the state. report is as for apply.
func (u updater) accumulateMethodSums(s *ops.Scope, report torch.Tensor) {
	st := u.state
	if u.buffers.Layout.MethodLen == 0 {
		return
	}
	inEpoch := st.Position.Step % st.Job.StepsPerEpoch()
	step := method.Step{
		Sums:        u.buffers.Layout.methodSums(s, u.buffers.Sum.Tensor),
		StartsEpoch: inEpoch == 0, StartsInterval: inEpoch%st.Job.Spec.PrintFreq == 0,
	}
	if ops.Defined(report) {
		step.Suppressed = s.Narrow(report, 0, reportStopped, 1)
	}
	st.method.Accumulate(s, step)
}
