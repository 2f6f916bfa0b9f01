package train

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
	"mp/run/metrics/score"
)

// In fp16 an overflow is not an error: optim.Scaler skips the update and lowers the loss scale. Non-finite values are
// replaced before they reach a shard's gradient buffer, so the all-reduce and the workers that catch up need no
// special case.

// overflowedLoss replaces a shard's summed loss if that is not finite.
const overflowedLoss = 1 << 32

// scaleLoss returns the loss and running statistics to record for a shard of n images, and the objective of its backward
// pass.
func (r *shardRunner) scaleLoss(s *ops.Scope, result forwardResult, n int) (recorded, statistics, objective torch.Tensor) {
	scaler := r.state.scaler
	loss := result.loss
	if statistics = result.statistics; !ops.Defined(statistics) {
		statistics = r.state.Model.Buffers.Buffer()
	}
	if scaler == nil {
		return loss, statistics, loss
	}
	limit := overflowedLoss / float64(n)
	// Check replaces non-finite values, and makes the update overflow if there are any.
	recorded = s.Call("clamp_max", scaler.Check(s, loss, limit), limit)
	statistics = scaler.Check(s, statistics, 0)
	return recorded, statistics, scaler.Scaled(s, loss)
}

// maskOverflowedLoss marks a step's loss as unknown if it includes an overflowedLoss.
func (st *State) maskOverflowedLoss(t score.BatchMetrics) score.BatchMetrics {
	if st.scaler != nil && t.LossSum() >= overflowedLoss/2 {
		t.Loss = 0
		t.NonFinite = t.Images
	}
	return t
}

// observeNorm records an update's gradient norm and adjusts the loss scale. It must be called once per update.
func (sp *Stepper) observeNorm(norm float64) {
	if scaler := sp.state.scaler; scaler != nil {
		norm = scaler.Observe(norm)
	}
	sp.gradNorm = norm
}

// readPendingNorm waits for the gradient norm of the last Commit and passes it to observeNorm,
// unless that has been done. In fp16 an error invalidates the state.
func (sp *Stepper) readPendingNorm() error {
	reading := sp.pendingNorm
	if reading == nil {
		return nil
	}
	sp.pendingNorm = nil
	values, err := reading.Values(1)
	if err != nil {
		if sp.state.scaler != nil { // The loss scale depends on the norm.
			sp.state.Valid = false
		}
		return fmt.Errorf("read the gradient norm: %w", err)
	}
	sp.observeNorm(values[0])
	return nil
}

// syncLossScale waits until the host knows whether the last update was skipped, which determines the loss scale and the
// optimizer's step count. Just before an update the device is busy with that step's shards, so it does not become idle.
func (sp *Stepper) syncLossScale() error {
	if sp.state.scaler == nil {
		return nil
	}
	if err := sp.Synchronize(0); err != nil {
		return err
	}
	return sp.readPendingNorm()
}

// checkLossScale fails once overflows have lowered the loss scale too far, at the same position on
// all workers.
func (sp *Stepper) checkLossScale() error {
	if err := sp.syncLossScale(); err != nil || sp.state.scaler == nil {
		return err
	}
	if err := sp.state.scaler.Err(); err != nil {
		return fmt.Errorf("%w; lower --lr, lengthen --warmup, or use --precision bf16 or fp32", err)
	}
	return nil
}

// warnOfSkippedUpdates logs a warning if most updates so far were skipped.
func (sp *Stepper) warnOfSkippedUpdates() {
	scale, skipped := sp.LossScale()
	if updates := sp.state.updates(); 2*skipped > updates {
		sp.state.env.Log("precision", fmt.Sprintf("%d of %d updates were skipped because fp16 gradients overflowed; the loss scale is now %g", skipped, updates, scale), true)
	}
}

// LossScale returns the loss scale and the number of skipped updates. Both are 0 unless the job trains in fp16.
func (sp *Stepper) LossScale() (scale float64, skipped int) {
	scaler := sp.state.scaler
	if scaler == nil {
		return 0, 0
	}
	_ = sp.readPendingNorm() // A failed device returns its error from the next operation too.
	return scaler.Scale(), scaler.Skipped()
}
