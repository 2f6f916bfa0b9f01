package train

import (
	"context"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model/optim"
	"mp/ops"
	"mp/run/metrics/score"
)

// WordSum sums the first length 32-bit words of a device tensor over all workers, in place, after
// all enqueued work. It reports whether it succeeded; if not, the words are undefined.
type WordSum func(t torch.Tensor, length int) bool

// CanShareUpdate reports whether workers can divide the optimizer's work with Stepper.CommitShared.
func (st *State) CanShareUpdate() bool { return st.optimizer.CanShare() }

// CommitShared is Commit for workers that divide Muon's matrices, and has the same result. If
// sumWords fails, this worker computes the other shares too, so the update is never partial. It
// overwrites the gradients in Buffers.Sum.Tensor.
func (sp *Stepper) CommitShared(sampleState []int32, share optim.Share, sumWords WordSum) (score.BatchMetrics, error) {
	st := sp.state
	buffers := sp.Buffers
	return sp.commit(buffers.Sum.Host, sampleState, func() error {
		var norm torch.Tensor
		err := st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
			buffers.setSum(s, buffers.Sum.Host)
			savePreviousWeights(s, st, torch.Tensor{})
			update := sp.updater.newUpdate(s, torch.Tensor{}, sp.updater.computeNorm(s))
			st.optimizer.BeginSharedStep(s, buffers.summedGrads(s), update, share)
			if s.Err() == nil && ops.Defined(update.Norm) {
				norm = s.Release(update.Norm)
			}
			return s.Err()
		})
		defer ops.Free(norm)
		if err != nil {
			return err
		}
		summed := sumWords(buffers.Sum.Tensor, buffers.Layout.Grads)
		return st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
			st.optimizer.FinishSharedStep(s, buffers.summedGrads(s), sp.updater.newUpdate(s, torch.Tensor{}, norm), summed)
			sp.updater.accumulateMethodSums(s, torch.Tensor{})
			sp.startNormRead(s, norm)
			return s.Err()
		})
	})
}

// JoinSharedUpdate takes part in the other workers' CommitShared without a share and without a
// training state. It overwrites Buffers.Sum.Tensor.
func (b *Buffers) JoinSharedUpdate(sumWords WordSum) error {
	err := b.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		s.Call("zero_", b.Sum.Tensor)
		return s.Err()
	})
	if err == nil {
		sumWords(b.Sum.Tensor, b.Layout.Grads)
	}
	return err
}
