package coordinator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"mp/coordinator/membership"
	"mp/run/metrics"
)

// counters counts failures and leader changes since the process started. It is safe for concurrent
// use.
type counters struct {
	mu      sync.Mutex
	faults  map[string]uint64 // workers lost while this node was the leader, by cause
	leader  string            // last known leader
	changes uint64            // number of leader changes
}

// countWorkerLoss counts a lost worker. It ignores an empty cause.
func (c *counters) countWorkerLoss(cause string) {
	if cause == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.faults == nil {
		c.faults = map[string]uint64{}
	}
	c.faults[cause]++
}

// observeLeader records the current leader. It ignores an empty id, which means that there is none.
func (c *counters) observeLeader(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id == "" || id == c.leader {
		return
	}
	if c.leader != "" {
		c.changes++
	}
	c.leader = id
}

// read returns a copy of the worker losses by cause, and the number of leader changes.
func (c *counters) read() (faults map[string]uint64, changes uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	faults = map[string]uint64{}
	causes := []membership.Cause{
		membership.Vanished, membership.Failed, membership.Silent, membership.Stuck, membership.Accused, membership.Absent,
	}
	for _, cause := range causes {
		faults[string(cause)] = 0 // Prometheus needs an initial zero to compute a rate
	}
	maps.Copy(faults, c.faults)
	return faults, c.changes
}

// factsTimeout limits how long Facts waits for the leader loop.
const factsTimeout = time.Second

// Facts returns a snapshot of the cluster for metrics. A follower's may be stale, and counts every
// worker as connected.
func (c *Coordinator) Facts() metrics.ClusterStats {
	out := metrics.ClusterStats{IsLeader: c.IsLeader()}
	out.Disks = metrics.ReadDisks(map[string]string{"runs": c.cfg.RunsDir, "data-dir": c.cfg.DataDir})
	out.UnderReplicatedFiles, out.LostFiles = c.Files.CountFilesAtRisk()
	out.Failures, out.LeaderChanges = c.counters.read()
	if node := c.raftNode.Load(); node != nil {
		out.Term = node.raft.CurrentTerm()
		out.Applied = node.raft.AppliedIndex()
		out.Committed = node.raft.CommitIndex()
	}
	ctx, cancel := context.WithTimeout(context.Background(), factsTimeout)
	defer cancel()
	workers := map[uint64]membership.WorkerInfo{}
	loop := c.leading.Load()
	haveStatus := loop != nil && loop.callCancelable(ctx, func() {
		c.fsm.read(func(s *membership.State) {
			for _, w := range s.Workers {
				workers[w.ID] = loop.decider.WorkerInfo(s, w.ID)
			}
		})
	}) == nil
	c.fsm.read(func(s *membership.State) {
		out.Workers = workersByState(s, func(id uint64) bool { return !haveStatus || workers[id].Connected })
		for _, w := range s.Workers {
			if haveStatus && workers[w.ID].Status.DiskFault != "" {
				out.Workers[metrics.WorkerSetAside]++
			}
		}
		for _, j := range s.Jobs {
			out.Jobs = append(out.Jobs, jobStats(j))
		}
	})
	return out
}

// workersByState counts the cluster's workers by state: disconnected (away), with shards
// (computing), in a view without shards (copying the training state), or in no view (waiting). It
// also counts the quarantines, which bar devices after faults.
func workersByState(s *membership.State, connected func(uint64) bool) map[string]int {
	shards := map[uint64]int{} // by member of a view: 1 + its number of shards
	for v := range s.Views() {
		for _, m := range v.Members {
			shards[m.Worker] = 1 + len(m.Shards)
		}
	}
	out := map[string]int{}
	for _, w := range s.Workers {
		switch n := shards[w.ID]; {
		case !connected(w.ID):
			out[metrics.WorkerAway]++
		case n > 1:
			out[metrics.WorkerComputing]++
		case n == 1:
			out[metrics.WorkerCopying]++
		default:
			out[metrics.WorkerWaiting]++
		}
	}
	for _, q := range s.Quarantines {
		if q.Active {
			out[metrics.WorkerQuarantined]++
		}
	}
	return out
}

// jobStats summarizes a job's progress, its ledger's lost and repeated samples, and the time of its
// latest checkpoint.
func jobStats(j *membership.Job) metrics.JobStats {
	out := metrics.JobStats{
		ID: j.ID, State: string(j.State), Update: j.Update, Updates: j.Updates(), Epochs: j.EpochsDone, Ended: j.State.Ended(),
	}
	for _, l := range j.Ledger() {
		out.Lost += l.Missing
		out.Repeated += l.Repeated
	}
	if n := j.LatestCheckpoint(); n != nil {
		out.Saved = time.Unix(0, n.Time)
	}
	return out
}

// callCancelable runs fn in the loop's goroutine and waits for it. Unlike leaderLoop.call, it
// returns when ctx is done even if fn is still queued.
func (loop *leaderLoop) callCancelable(ctx context.Context, fn func()) error {
	done := make(chan struct{})
	if err := loop.post(ctx, func() { fn(); close(done) }); err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case <-loop.ended:
		return errLeadershipLost
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lockPollInterval is the time between attempts to acquire the state lock.
const lockPollInterval = 5 * time.Millisecond

// Alive is the liveness check. It returns an error if the state machine or the leader loop is still
// blocked when ctx is done. A full or hung disk is not an error, because a restart would not fix
// it.
func (c *Coordinator) Alive(ctx context.Context) error {
	for !c.fsm.mu.TryRLock() {
		select {
		case <-time.After(lockPollInterval):
		case <-ctx.Done():
			return errors.New("the cluster state is locked: raft log entries are not being applied")
		}
	}
	c.fsm.mu.RUnlock()
	if loop := c.leading.Load(); loop != nil {
		if err := loop.callCancelable(ctx, func() {}); err != nil && !errors.Is(err, errLeadershipLost) {
			return fmt.Errorf("the leader loop is not responding: %w", err)
		}
	}
	return nil
}
