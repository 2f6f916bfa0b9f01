package worker

import (
	"context"
	"fmt"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/median"
	"mp/model/optim"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/worker/train"
)

// GPUs that use NCCL can divide Muon's matrices among them, at the cost of a second all-reduce of
// the gradient's size. That pays over NVLink, and may not over PCIe or a network. The weights are
// the same either way, so each view times both and keeps the faster.

// muonTrialUpdates is the number of updates for which each way is timed.
const muonTrialUpdates = 24

// muonSharing is a view's state of that choice. Its decisions are the same on all members.
type muonSharing struct {
	share     optim.Share     // Count is 0 if the view does not share
	updates   int             // since NCCL became active
	last      time.Time       // of the previous update
	stepTimes []time.Duration // first those of the shared updates, then the others
}

// assignMuonShare returns the share of a rank. Only members with shards get one, because the others
// may still be downloading the state. It returns the zero Share if the view cannot share.
func assignMuonShare(members []*mppb.Member, states []memberState, rank int) optim.Share {
	share := optim.Share{Index: -1}
	for r, m := range members {
		if states[r].Transport == nil { // a CPU
			return optim.Share{}
		}
		if len(m.Shards) == 0 {
			continue
		}
		if r == rank {
			share.Index = share.Count
		}
		share.Count++
	}
	if share.Count < 2 {
		return optim.Share{}
	}
	return share
}

// sharesUpdate reports whether the members divide the update at pos. All must call it once for
// each update, after its gradients are summed.
func (v *viewRun) sharesUpdate(ctx context.Context, pos train.Position) (bool, error) {
	m := &v.muon
	j := v.replica.Job
	// Sharing overwrites the gradients, and those of an epoch's last update go into its histograms.
	if m.share.Count == 0 || !v.nccl.isActive() || j.ValidationDue(j.NextPosition(pos)) {
		return false, nil
	}
	update := m.updates
	if update > 2*muonTrialUpdates {
		return true, nil
	}
	now := time.Now()
	if update > 0 {
		m.stepTimes = append(m.stepTimes, now.Sub(m.last))
	}
	m.updates = update + 1
	m.last = now
	if update < 2*muonTrialUpdates {
		return update < muonTrialUpdates, nil
	}
	return v.endMuonTrial(ctx)
}

// endMuonTrial makes all members adopt the way that rank 0 measured as faster, and reports whether that is sharing.
func (v *viewRun) endMuonTrial(ctx context.Context) (bool, error) {
	m := &v.muon
	shared := median.Lower(m.stepTimes[:muonTrialUpdates])
	repeated := median.Lower(m.stepTimes[muonTrialUpdates:])
	var vote []byte
	if shared < repeated {
		vote = []byte{1}
	}
	votes, err := v.group.Exchange(ctx, vote)
	if err != nil {
		return false, err
	}
	choice := fmt.Sprintf("%d workers divide Muon's matrices", m.share.Count)
	if len(votes[0]) == 0 {
		choice = "every worker computes all of Muon's matrices"
		m.share = optim.Share{}
	}
	if v.isWriter {
		v.emitMessage(metrics.Message{Topic: "muon", Text: fmt.Sprintf("%s: a step takes %.1f ms if they are divided, and %.1f ms if not",
			choice, 1e3*shared.Seconds(), 1e3*repeated.Seconds())})
	}
	return m.share.Count > 0, nil
}

// sumMuonShares returns the all-reduce of a shared update. If the ring or the device fails in it,
// the update still completes, and betweenCommits returns the error.
func (v *viewRun) sumMuonShares(ctx context.Context) train.WordSum {
	return func(t torch.Tensor, length int) (summed bool) {
		v.deferredErr = v.timeExposed(func() (err error) {
			summed, err = v.nccl.runCollective(ctx, func(context.Context) (bool, time.Duration, error) { return true, 0, v.nccl.comm.SumWords(t, length) })
			return err
		})
		return summed
	}
}
