package membership

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// LeaderConfig configures a Leader.
type LeaderConfig struct {
	Timeouts        TimeoutConfig
	MinWorkers      int    // default for the minimum number of workers of a job; values below 1 count as 1
	Version         string // workers with another version of mp are rejected; empty: not checked
	Node            string // this coordinator's name, for the event log
	Dismiss         bool   // release the workers once all jobs have ended
	Embedded        bool   // set by mp train, which starts the workers: a resumed job accepts any devices
	ExpectedWorkers int    // a job starts without waiting once this many workers are ready; 0: unknown

	StandbyAfter time.Duration // how long a worker must slow a job down before it is put on standby; 0: never

	// CheckResults starts the check that must pass before a job is done. It must not block, and is answered
	// with Leader.ResultsChecked. If it is nil, the workers' report suffices.
	CheckResults func(ResultCheck)

	// ResolveOptions chooses a job's automatic options for its workers, and
	// explains the choice. If it is nil, they keep their values, and the shards are chosen as for CPUs.
	ResolveOptions func(UnresolvedJob) (options map[string]json.RawMessage, reason string)
}

// Leader is the soft (unreplicated) state of the raft leader. Create one whenever a node becomes
// leader, after it has applied its entire log, and discard it when the node steps down. It is not
// safe for concurrent use, and no method blocks. The now argument of its methods is read from one
// monotonic clock and must never decrease.
type Leader struct {
	*liveness                          // the workers' sessions, heartbeats and failures
	controllers map[string]*controller // the per-job states of running, draining and paused jobs, by job ID
	jobs        []*Job                 // active jobs, and queued ones that have their inputs, by priority and submission

	announced      bool                  // the event that this node is the leader has been proposed
	workersVersion uint64                // State's count of changes to its workers when peerList was built
	newestView     uint64                // number of the newest view
	newestViewAt   time.Duration         // when this leader first saw that view
	restarts       map[deviceKey]restart // workers that are restarting with another arithmetic
	emptyQueue     emptyQueue            // the latest after a grid's job
	leases         map[string]*lease     // by ID of an attack job: its parts, and when its client last reported

	// State of the last scan of the queue for a job that can start.
	queueScannedAt time.Duration
	queueSequence  uint64                  // number of the newest event at that time
	queueDirty     bool                    // the next Decide must scan again
	unschedulable  map[string]bool         // jobs for which the cluster has too few suitable workers
	wantedDevices  map[string]wantedDevice // by job, because each scan of the queue needs them
	gatheringSince time.Duration           // when the next job, which could start, began to wait for more workers; 0: none waits
}

// NewLeader returns a Leader initialized from s alone. The workers in s must reconnect within
// Timeouts.Grace. Quarantines, which keep failing devices out of views, and standbys are timed
// again.
func NewLeader(c LeaderConfig, s *State, now time.Duration) *Leader {
	l := &Leader{
		liveness: &liveness{
			config:            c,
			peers:             map[uint64]*peer{},
			lastInput:         now,
			nextWakeup:        now,
			heartbeatInterval: c.Timeouts.HeartbeatInterval(len(s.Workers)),
			lastReadyAt:       now,
			deviceFailures:    map[deviceKey][]time.Duration{},
			accusations:       map[uint64][]time.Duration{},
			quarantineTimers:  map[deviceKey]*quarantineTimer{},
		},
		controllers:   map[string]*controller{},
		restarts:      map[deviceKey]restart{},
		leases:        map[string]*lease{},
		unschedulable: map[string]bool{},
		wantedDevices: map[string]wantedDevice{},
	}

	for _, r := range s.Quarantines {
		timer := &quarantineTimer{releaseAt: now, forgetAt: now + forgetAfterWindows*c.Timeouts.Window}
		if r.Active {
			timer.releaseAt = now + c.quarantineDuration(r.Count)
			timer.forgetAt += c.quarantineDuration(r.Count)
		}
		l.quarantineTimers[deviceKey{r.Machine, r.Device}] = timer
	}

	l.syncWorkers(now, s)
	l.syncState(now, s)
	for j, jc := range l.activeJobs() {
		jc.restoreStandby(now, s, j)
	}
	return l
}

// HandleHeartbeat records a worker's status in its peer, the leader's soft state about it. It
// returns true if Decide should be called immediately rather than at NextDeadline. It must stay
// cheap (a few hundred nanoseconds), because 1,000 workers may each send ten heartbeats per second.
func (l *Leader) HandleHeartbeat(now time.Duration, worker uint64, st Status) (urgent bool) {
	l.advanceClock(now)
	p := l.peers[worker]
	if p == nil || !p.connected {
		return false
	}

	prev := &p.status
	isFirst := !p.hasStatus
	urgent = isFirst || isUrgentChange(prev, &st)
	l.queueDirty = l.queueDirty || urgent

	progressed := st.Progress != prev.Progress || st.Phase != prev.Phase || st.View != prev.View
	if isFirst || progressed {
		p.lastProgress = now
		p.stuckLogged = false
	}
	wasLoading := isFirst || prev.Phase == Loading
	if wasLoading && st.Phase != Loading {
		l.lastReadyAt = now
	}

	if f := st.Fault; f != nil && p.memberOf != nil {
		if f.View == p.memberOf.view.Number && st.View == f.View {
			urgent = p.memberOf.recordFault(now, worker, *f) || urgent
		}
	}
	if st.View != p.reportedView {
		p.reportedView = st.View
		p.viewStartUpdate = st.Update
	}
	if jc := l.controllers[st.Job]; jc != nil {
		for _, e := range st.Ledger {
			jc.bufferLedgerEntry(e)
		}
	}

	isDrainAdvancing := !prev.Leaving || st.Progress != prev.Progress
	if st.Leaving && isDrainAdvancing {
		p.leavingAt = now
	}
	p.lastHeartbeat = now
	p.hasStatus = true
	p.status = st
	return urgent
}

// isUrgentChange reports whether the difference between a worker's consecutive statuses calls for
// an immediate decision: it became ready, received the training state, asked to leave, finished or
// failed the job, or changed its replies to its needs (Prepared) or its state's checksum (Replica).
func isUrgentChange(prev, next *Status) bool {
	switch {
	case next.Phase == Ready && prev.Phase == Loading,
		next.CaughtUp && !prev.CaughtUp,
		next.Leaving && !prev.Leaving,
		next.Finished && !prev.Finished,
		next.DiskFault != prev.DiskFault,
		next.Failure != "" && prev.Failure == "":
		return true
	}
	return !slices.Equal(next.Prepared, prev.Prepared) || next.Replica != prev.Replica
}

// WorkerInfo is the leader's soft state about a worker, for display.
type WorkerInfo struct {
	Connected     bool
	LastHeartbeat time.Duration
	Status        Status // the content of its last heartbeat
	State         string // "in view 7", "ready", "loading", "leaving", "set aside", "quarantined until 12:00:03 UTC", "away"
	Standby       string // why it is on standby; empty: it is not
	StandbyOf     string // the job that put it on standby
}

// WorkerInfo returns the leader's soft state about a worker of the cluster.
func (l *Leader) WorkerInfo(s *State, worker uint64) WorkerInfo {
	p := l.peers[worker]
	w := s.Worker(worker)
	if p == nil || w == nil {
		return WorkerInfo{State: "away"}
	}
	info := WorkerInfo{Connected: p.connected, LastHeartbeat: p.lastHeartbeat, Status: p.status}
	r := s.quarantineRecord(w.Hello.Machine, w.Hello.deviceKey().device)
	switch v := s.ViewWith(worker); {
	case !p.connected:
		info.State = "away"
	case p.status.Leaving:
		info.State = "leaving"
	case p.isSetAside():
		info.State = "set aside"
	case v != nil:
		info.State = fmt.Sprintf("in view %d", v.Number)
	case p.candidateOf != nil && p.candidateOf.isOnStandby(l.lastInput, p):
		info.State = "standby"
		info.Standby = p.candidateOf.standbys[worker].reason
		info.StandbyOf = p.candidateOf.job
	case r != nil && r.Active:
		info.State = "quarantined until " + time.Unix(0, r.Until).UTC().Format("15:04:05 UTC")
	case p.status.Phase == Loading:
		info.State = "loading"
	default:
		info.State = "ready"
	}
	return info
}
