package membership

import (
	"cmp"
	"time"
)

// liveness tracks the sessions, heartbeats and failures of all workers, independently of their jobs.
type liveness struct {
	config       LeaderConfig
	peers        map[uint64]*peer // by worker ID; may still include workers that were just removed
	peerList     []*peer          // in the order of State.Workers
	pendingNotes []Command        // messages for the event log, which the next Decide proposes
	lastInput    time.Duration    // time of this leader's latest input
	nextWakeup   time.Duration    // latest time of the next call of Decide

	lastSession       uint64        // the newest session ID
	disconnects       uint64        // number of sessions that have ended, used to order them
	heartbeatInterval time.Duration // longest interval that any worker may be using
	lastReadyAt       time.Duration // when a worker last became ready

	deviceFailures   map[deviceKey][]time.Duration // times of recent failures
	accusations      map[uint64][]time.Duration    // by worker: times at which it was recently blamed for a ring fault
	quarantineTimers map[deviceKey]*quarantineTimer
}

// deviceKey identifies a device within the cluster.
type deviceKey struct{ machine, device string }

// quarantineTimer holds the times at which a repeatedly failing device may be in views again, and
// at which its quarantine history is deleted.
type quarantineTimer struct {
	releaseAt, forgetAt time.Duration
}

// peer is the leader's unreplicated state about one worker. A controller is its counterpart for one
// job.
type peer struct {
	session          uint64
	connected        bool
	lastHeartbeat    time.Duration // before the first heartbeat: when the leader learned of the worker
	disconnectReason string        // empty unless its session with this leader has ended
	disconnectedAt   time.Duration
	disconnectOrder  uint64 // value of liveness.disconnects at that time

	hasStatus       bool          // status is valid
	status          Status        // from its last heartbeat
	lastProgress    time.Duration // when status.Progress, Phase or View last changed
	stuckLogged     bool          // its lack of progress has been logged
	viewStartUpdate uint64        // its update in its first status for reportedView
	reportedView    uint64        // the view number in its last status
	slowChecks      int           // consecutive checks that found it slow
	slowLogged      bool
	setAsideLogged  bool
	leavingAt       time.Duration // when it requested to leave, or last made progress since
	awaitsJobSince  time.Duration // when it began to wait for a submission; 0: it has not
	shardlessSince  time.Duration // when it lost all shards for being slow; 0: it has not
	shardlessCount  int           // how often that has happened

	capabilities Capabilities // whether it replies to needs, and the arithmetics that it can restart with
	offeredTo    []string     // with Capabilities.ThenShare: IDs of the jobs that it may train besides its own
	needs        []Need
	needsAt      time.Duration // when needs last changed
	switchTo     string        // the arithmetic that it must restart with; empty: none

	worker   *Worker     // nil until the first Decide after its Join
	memberOf *controller // of the job whose view it is in, or nil
	member   *Member     // its entry in that view

	// Recomputed by every Decide.
	ownedBy     *controller // of the job whose view it is in, or else whose training state it has
	candidateOf *controller // of the job that may put it in a view
	preempted   bool        // ownedBy must give it up
	attackNeeds []Need      // of the attack jobs that use it
}

// ensurePeer returns a worker's peer, creating it if necessary.
func (l *liveness) ensurePeer(now time.Duration, worker uint64) *peer {
	p := l.peers[worker]
	if p == nil {
		p = &peer{lastHeartbeat: now, lastProgress: now}
		l.peers[worker] = p
	}
	return p
}

// advanceClock records the time of an input. A long gap since the last one means that this process
// was suspended, so it does not count against the workers' timeouts.
func (l *liveness) advanceClock(now time.Duration) {
	if gap := now - l.lastInput; gap > 3*l.config.Timeouts.Heartbeat {
		for _, p := range l.peers {
			p.lastHeartbeat += gap
			p.lastProgress += gap
		}
	}
	l.lastInput = now
}

// Connected records a worker's new session, which replaces any earlier one, and returns its ID.
func (l *liveness) Connected(now time.Duration, worker uint64) (session uint64) {
	l.advanceClock(now)
	l.lastSession++
	p := l.ensurePeer(now, worker)
	p.session = l.lastSession
	p.connected = true
	p.disconnectReason = ""
	p.lastHeartbeat = now
	p.lastProgress = now
	return l.lastSession
}

// Disconnected records that a session ended, and why ("connection reset"). A replaced session is ignored.
func (l *liveness) Disconnected(now time.Duration, worker, session uint64, reason string) {
	l.advanceClock(now)
	p := l.peers[worker]
	if p == nil || p.session != session || !p.connected {
		return
	}
	if reason == "" {
		reason = "its session ended"
	}
	l.disconnects++
	p.connected = false
	p.disconnectReason = reason
	p.disconnectedAt = now
	p.disconnectOrder = l.disconnects
}

// TokenRevoked is the reason to pass to Disconnected for a worker whose token was revoked.
const TokenRevoked = "its token was revoked"

// disconnectCause returns why the session of the worker with the given ID ended, as a cause and a
// text. A failure that the worker reported itself takes precedence over the connection error.
func (p *peer) disconnectCause(id uint64) (Cause, string) {
	if p.disconnectReason == TokenRevoked {
		return Expelled, p.disconnectReason
	}
	if f := p.status.Fault; f != nil && f.Suspect == id && f.Kind == kindLocal {
		return Failed, f.Text
	}
	return Vanished, p.disconnectReason
}

// NextDeadline returns the latest time at which to call Decide if no input arrives.
func (l *liveness) NextDeadline() time.Duration { return l.nextWakeup }

// scheduleWakeup requests a call of Decide no later than t.
func (l *liveness) scheduleWakeup(t time.Duration) { l.nextWakeup = min(l.nextWakeup, t) }

// minWorkers returns the number of workers below which a job waits.
func (l *liveness) minWorkers(j *Job) int {
	if j.MinWorkers > 0 {
		return int(j.MinWorkers)
	}
	return min(max(l.config.MinWorkers, 1), int(cmp.Or(j.MaxWorkers, maxWorkers)))
}
