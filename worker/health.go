package worker

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"mp/metrics"
	"mp/protocol/mppb"
)

// Facts returns the status of a cluster's worker, for metrics.
func (w *Worker) Facts() metrics.WorkerFacts {
	s := w.session
	if s == nil {
		return metrics.WorkerFacts{Phase: phaseName(mppb.Phase_LOADING)}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.status
	return metrics.WorkerFacts{
		Joined: s.lost.IsZero(), Worker: s.identity, Phase: phaseName(st.Phase), Job: st.Job, Update: st.Update, View: st.View, Progress: s.progress.Load(),
		Memory: st.MemoryBytes, Shard: st.ShardSeconds, Skew: st.ArrivalSkew, PerStep: st.StepSeconds,
		GPU: gpuOf(w.Device),
	}
}

func phaseName(p mppb.Phase) string { return strings.ToLower(p.String()) }

// stillAfter is how long a worker may show no sign of work while it works before it counts as stuck: far longer than the
// cluster waits for it, which takes a stuck worker out and lets it come back.
const stillAfter = 2 * time.Minute

// Alive is the liveness check of a cluster's worker: it fails after two minutes without progress while there is work.
func (w *Worker) Alive() error {
	s := w.session
	if s == nil {
		return nil
	}
	s.mu.Lock()
	now := activity{s.progress.Load(), s.posted}
	phase := s.status.Phase
	s.mu.Unlock()
	return w.stalls.check(now, phase, time.Now())
}

// activity is what grows as long as the loop turns.
type activity struct{ progress, posts uint64 }

// stallDetector remembers when there was last a new sign of work. Safe for concurrent use.
type stallDetector struct {
	mu   sync.Mutex
	last activity
	at   time.Time
}

// check says whether the loop has stood still for too long.
func (p *stallDetector) check(now activity, phase mppb.Phase, at time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch phase {
	case mppb.Phase_LOADING, mppb.Phase_READY, mppb.Phase_PAUSED: // it waits for others
		p.last, p.at = now, at
		return nil
	}
	if now != p.last || p.at.IsZero() {
		p.last, p.at = now, at
		return nil
	}
	if still := at.Sub(p.at); still > stillAfter {
		return fmt.Errorf("no progress for %s while %s", still.Round(time.Second), phaseName(phase))
	}
	return nil
}
