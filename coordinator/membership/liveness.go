package membership

import (
	"cmp"
	"time"
)

// liveness tracks the workers, whatever job they have: sessions, heartbeats, and devices that keep failing.
type liveness struct {
	c     LeaderConfig
	peers map[uint64]*peer // of every worker that is in, and of some who just were
	roll  []*peer          // of State.Workers, in their order
	notes []Command        // to be proposed by the next Decide
	last  time.Duration    // time of this leader's latest input
	wake  time.Duration    // see NextDeadline

	sessions uint64        // given out
	ended    uint64        // sessions that broke, to order them
	beat     time.Duration // longest heartbeat interval that any worker may be using
	newcomer time.Duration // when a worker last became ready

	failures map[device][]time.Duration // of late
	suspects map[uint64][]time.Duration // when each worker was accused of late
	held     map[device]*held           // quarantines
}

type device struct{ machine, device string }

// held is how long a device stays in quarantine, and when its record is clean again.
type held struct {
	until, forget time.Duration
}

// peer is what the leader knows of one worker.
type peer struct {
	session   uint64
	connected bool
	heard     time.Duration // last sign of life; before the first: when the leader learned of the worker
	gone      string        // why its session ended; empty: it did not
	goneAt    time.Duration
	order     uint64 // among the sessions that ended

	spoke     bool // st is valid
	st        Status
	moved     time.Duration // when st.Progress or st.Phase last changed
	stuckTold bool
	viewSteps uint64 // its update at its first status for the current view
	viewSaid  uint64 // that view
	slow      int    // how often in a row it was found slow
	slowTold  bool
	leaving   time.Duration // when it asked to leave, or last made progress since
	idleSince time.Duration // since when it has the state and no shards because it is slow; 0: it does not
	idleTimes int           // how often that happened

	offer    Offer
	needs    []Need
	needsAt  time.Duration // when they last changed
	switchTo string        // the arithmetic that it must restart with

	w    *Worker     // who it is; nil before the first Decide
	view *controller // of whose view it is a member; nil: none
	has  *Member     // there

	// Of the Decide under way.
	home    *controller // see findHomes
	job     *controller // that may put it in a view
	yields  bool        // that job must give it up
	attacks []Need      // of the attack jobs that have it
}

func (l *liveness) peer(now time.Duration, worker uint64) *peer {
	p := l.peers[worker]
	if p == nil {
		p = &peer{heard: now, moved: now}
		l.peers[worker] = p
	}
	return p
}

// look detects a long gap between inputs. This process was suspended then, so the gap does not count as
// worker silence.
func (l *liveness) look(now time.Duration) {
	if gap := now - l.last; gap > 3*l.c.Times.Heartbeat {
		for _, p := range l.peers {
			p.heard, p.moved = p.heard+gap, p.moved+gap
		}
	}
	l.last = now
}

// Connected records a worker's new session, which replaces any earlier one, and returns its ID.
func (l *liveness) Connected(now time.Duration, worker uint64) (session uint64) {
	l.look(now)
	l.sessions++
	p := l.peer(now, worker)
	p.session, p.connected, p.gone, p.heard, p.moved = l.sessions, true, "", now, now
	return l.sessions
}

// Disconnected records that a session ended, and why ("connection reset"). A replaced session is ignored.
func (l *liveness) Disconnected(now time.Duration, worker, session uint64, reason string) {
	l.look(now)
	p := l.peers[worker]
	if p == nil || p.session != session || !p.connected {
		return
	}
	if reason == "" {
		reason = "its session ended"
	}
	l.ended++
	p.connected, p.gone, p.goneAt, p.order = false, reason, now, l.ended
}

// TokenRevoked is the reason to pass to Disconnected for a worker whose token was revoked.
const TokenRevoked = "its token was revoked"

// end is why worker id's session ended: by its own last words, where it blamed itself.
func (p *peer) end(s *State, id uint64) (Cause, string) {
	switch {
	case p.gone == TokenRevoked && s.Level >= 3:
		return Expelled, p.gone
	case p.gone == TokenRevoked: // older coordinators would reject the cause
		return Drained, p.gone
	}
	if f := p.st.Fault; f != nil && f.Suspect == id && f.Kind == kindLocal {
		return Failed, f.Text
	}
	return Vanished, p.gone
}

// NextDeadline is the latest time to call Decide if no input arrives.
func (l *liveness) NextDeadline() time.Duration { return l.wake }

// by asks for Decide at a moment.
func (l *liveness) by(t time.Duration) { l.wake = min(l.wake, t) }

// minWorkers is the number of workers below which a job waits.
func (l *liveness) minWorkers(j *Job) int {
	if j.MinWorkers > 0 {
		return int(j.MinWorkers)
	}
	return min(max(l.c.MinWorkers, 1), int(cmp.Or(j.MaxWorkers, maxWorkers)))
}

// isOther reports whether a version differs from this coordinator's.
func (l *liveness) isOther(version string) bool {
	return l.c.Version != "" && version != "" && version != l.c.Version
}
