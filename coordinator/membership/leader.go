package membership

import (
	"encoding/json"
	"fmt"
	"time"
)

// LeaderConfig is what a leader is told.
type LeaderConfig struct {
	Times           Times
	MinWorkers      int    // below it a job waits, unless the job says otherwise; at least 1
	Protocol        uint32 // of the messages; workers of another are refused
	Version         string // of the program; workers of another are refused; empty: not compared
	Node            string // this coordinator's name, for the story
	Dismiss         bool   // let the workers go once no job is left (mp train)
	ExpectedWorkers int    // once so many are ready, a job begins without waiting for more; 0: nobody knows how many come

	StandbyAfter time.Duration // how long a job must be slower with a worker before that is put on standby; 0: never

	// Suit chooses the options that a job leaves open, beside the number of shards, as is best for its workers, and says why. Nil: they stay
	// as the specification has them.
	Suit func(OpenJob) (options map[string]json.RawMessage, why string)
}

// Leader is what only the leading coordinator knows. Make a new one each time a node becomes leader, after it has applied
// everything in its log; drop it when the node is leader no more. Not safe for concurrent use, and no method blocks. `now` is
// one monotonic clock of this process, in every call the same or later.
type Leader struct {
	*liveness
	*controller

	told      bool            // that this node leads
	roster    uint64          // State's that roll and ranks are of
	queued    time.Duration   // when the queue was last examined while a job runs
	gathering time.Duration   // since when there are workers for the next job, which waits for more; 0: it does not
	later     map[device]bool // who was told to come back when the cluster has its version
}

// NewLeader returns a leader that knows nothing but the state. Workers that are in have Times.Grace to come back.
func NewLeader(c LeaderConfig, s *State, now time.Duration) *Leader {
	l := &Leader{later: map[device]bool{}, liveness: &liveness{c: c, peers: map[uint64]*peer{}, last: now, wake: now, beat: c.Times.Beat(len(s.Workers)), newcomer: now,
		failures: map[device][]time.Duration{}, suspects: map[uint64][]time.Duration{}, held: map[device]*held{}}}
	l.controller = &controller{liveness: l.liveness, view: s.View.Number, viewAt: now, asked: l.beat, accused: map[uint64][]uint64{}}
	for _, r := range s.Quarantines {
		h := &held{until: now, forget: now + forgetAfter*c.Times.Window}
		if r.Active {
			h.until = now + c.pause(r.Level)
			h.forget += c.pause(r.Level)
		}
		l.held[device{r.Machine, r.Device}] = h
	}
	l.enroll(now, s)
	if j := s.Running(); j != nil {
		l.job, l.formed, l.looked = j.ID, j.Update, j.Update
		l.restoreStandby(now, s, j)
	}
	for i, p := range l.ranks {
		if p != nil {
			p.in, p.has = s.View.Number, &s.View.Members[i]
		}
	}
	return l
}

// Heard takes in a Status. It returns true when Decide should be called at once instead of at NextDeadline. Cheap: some
// hundred nanoseconds, for 1,000 workers with ten a second each.
func (l *Leader) Heard(now time.Duration, worker uint64, st Status) (urgent bool) {
	l.look(now)
	p := l.peers[worker]
	if p == nil || !p.connected {
		return false
	}
	was := &p.st
	urgent = !p.spoke || st.Phase == Ready && was.Phase == Loading || st.CaughtUp && !was.CaughtUp || st.Leaving && !was.Leaving ||
		st.Finished && !was.Finished || st.Failure != "" && was.Failure == ""
	if st.Progress != was.Progress || st.Phase != was.Phase || !p.spoke || st.View != was.View {
		p.moved, p.stuckTold = now, false
	}
	if st.Phase != Loading && (!p.spoke || was.Phase == Loading) {
		l.newcomer = now
	}
	if f := st.Fault; f != nil && f.View == l.view && st.View == l.view {
		urgent = l.blame(now, worker, *f) || urgent
	}
	if st.View != p.viewSaid {
		p.viewSaid, p.viewSteps = st.View, st.Update
	}
	if st.Job == l.job {
		for _, e := range st.Ledger {
			l.remember(e)
		}
	}
	if st.Leaving && (!was.Leaving || st.Progress != was.Progress) {
		p.leaving = now
	}
	p.heard, p.spoke, p.st = now, true, st
	return urgent
}

// Seen is what the leader knows of a worker, for people.
type Seen struct {
	Connected bool
	LastHeard time.Duration
	Status    Status
	State     string // "in view 7", "ready", "loading", "leaving", "quarantined until 12:00:03 UTC", "away"
	Standby   string // why the job runs without it; empty: it is not on standby
}

// Seen returns what is known of a worker that is in.
func (l *Leader) Seen(s *State, worker uint64) Seen {
	p, w := l.peers[worker], s.Worker(worker)
	if p == nil || w == nil {
		return Seen{State: "away"}
	}
	seen := Seen{Connected: p.connected, LastHeard: p.heard, Status: p.st}
	r := s.record(w.Hello.Machine, w.Hello.device().device)
	switch {
	case !p.connected:
		seen.State = "away"
	case p.st.Leaving:
		seen.State = "leaving"
	case s.View.member(worker) != nil:
		seen.State = fmt.Sprintf("in view %d", s.View.Number)
	case p.standby.until != 0:
		seen.State, seen.Standby = "standby", p.standby.reason
	case r != nil && r.Active:
		seen.State = "quarantined until " + time.Unix(0, r.Until).UTC().Format("15:04:05 UTC")
	case p.st.Phase == Loading:
		seen.State = "loading"
	default:
		seen.State = "ready"
	}
	return seen
}
