package worker

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// Facts returns the worker's status for the metrics endpoint.
func (w *Worker) Facts() metrics.WorkerStats {
	s := w.session
	if s == nil {
		return metrics.WorkerStats{Phase: phaseName(mppb.Phase_LOADING)}
	}
	directories := map[string]string{"scratch": w.Scratch}
	if w.Cache != nil {
		directories["cache"] = w.Cache.Dir
	}
	disks := metrics.ReadDisks(directories)
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.status
	return metrics.WorkerStats{
		Joined: s.disconnectedAt.IsZero(), Worker: s.id, Phase: phaseName(st.Phase),
		Job: st.Job, Update: st.Update, View: st.View, Progress: s.progress.Load(),
		// Skew is the time per step that the group waits for this worker.
		Memory: st.MemoryBytes, ShardSeconds: st.ShardSeconds, Skew: st.ArrivalSkew, PerStep: st.StepSeconds,
		GPU: gpuUsage(w.Device), Disks: disks,
	}
}

func phaseName(p mppb.Phase) string { return strings.ToLower(p.String()) }

// stallTimeout is how long a busy worker may go without progress before its liveness check fails.
// It is much longer than the coordinator's timeout, which removes a stalled worker but lets it
// rejoin.
const stallTimeout = 2 * time.Minute

// Alive is the liveness check. It fails after two minutes without progress while the worker has
// work.
func (w *Worker) Alive() error {
	s := w.session
	if s == nil {
		return nil
	}
	s.mu.Lock()
	now := activity{s.progress.Load(), s.statusUpdates}
	phase := s.status.Phase
	s.mu.Unlock()
	return w.stalls.check(now, phase, time.Now())
}

// activity holds counters that increase as long as the training loop runs.
type activity struct{ progress, statusUpdates uint64 }

// stallDetector tracks when the activity last changed. It is safe for concurrent use.
type stallDetector struct {
	mu        sync.Mutex
	last      activity
	changedAt time.Time
}

// check records the current activity, and fails if it has been unchanged for stallTimeout in a busy phase.
func (d *stallDetector) check(current activity, phase mppb.Phase, now time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	waiting := phase == mppb.Phase_LOADING || phase == mppb.Phase_READY || phase == mppb.Phase_PAUSED
	if waiting || current != d.last || d.changedAt.IsZero() {
		d.last = current
		d.changedAt = now
		return nil
	}
	if stalled := now.Sub(d.changedAt); stalled > stallTimeout {
		return fmt.Errorf("no progress for %s while %s", stalled.Round(time.Second), phaseName(phase))
	}
	return nil
}

// gpuUsage returns the memory use and utilization of a GPU, or nil if they are unknown.
func gpuUsage(d *ops.Device) *metrics.GPU {
	u, ok := d.Usage()
	if !ok {
		return nil
	}
	g := &metrics.GPU{UsedBytes: u.Used, TotalBytes: u.Total}
	if u.Busy >= 0 {
		g.Busy = &u.Busy
	}
	return g
}
