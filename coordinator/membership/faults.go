package membership

import "time"

// This file is how a controller judges faults of its ring and members that make no progress.

// trouble is the first fault reported for the current view.
type trouble struct {
	at   time.Duration
	by   uint64
	what Fault

	counted bool // among the suspect's
}

// blame takes in a fault; true if it is news.
func (jc *controller) blame(now time.Duration, by uint64, f Fault) bool {
	for _, b := range jc.accused[f.Suspect] {
		if b == by {
			return false
		}
	}
	jc.accused[f.Suspect] = append(jc.accused[f.Suspect], by)
	if jc.trouble != nil {
		return false
	}
	jc.trouble = &trouble{at: now, by: by, what: f}
	return true
}

// allThere reports whether every member of the current view has sent a recent heartbeat.
func (jc *controller) allThere(now time.Duration) bool {
	for _, p := range jc.ranks {
		if p == nil || !p.connected || now-p.heard > 3*jc.beat {
			return false
		}
	}
	return true
}

// patience is how long a member's progress may stall before it is reported. After twice that it is removed if others wait.
// 0: it may for ever, as it waits itself.
func (jc *controller) patience(p *peer) time.Duration {
	t := jc.c.Times.StuckAfter
	switch {
	case !p.spoke:
		return 0
	case p.st.View != jc.v.Number || p.st.Phase == Computing || p.st.Phase == Validating:
		return t
	case p.st.Phase == Reducing || p.st.Phase == Ready || p.st.Phase == Paused:
		return 0
	}
	return 2 * t // reading, copying or saving may take long in one piece
}

// awaited reports whether another member waits for the worker.
func (jc *controller) awaited(worker uint64) bool {
	for _, p := range jc.ranks {
		if p != nil && p.w.ID != worker && p.st.View == jc.v.Number && (p.st.Phase == Reducing || p.st.Phase == Forming) {
			return true
		}
	}
	return false
}

// broken reports whether a fault has lasted long enough to replace the view, although all members are alive.
func (jc *controller) broken(now time.Duration) bool {
	t := jc.trouble
	if t == nil {
		return false
	}
	// A view that breaks again and again without an update in between is made again ever more slowly.
	due := t.at + min(jc.c.Times.FaultWait<<min(jc.again, 10), jc.c.Times.FailAfter)
	if now < due {
		jc.by(due)
		return false
	}
	// A suspect without a heartbeat since the fault may be dead, so wait for its shortened timeout.
	if p := jc.peers[t.what.Suspect]; p != nil && jc.member(p) && p.connected && p.heard <= t.at {
		jc.by(p.heard + 3*jc.beat + 1)
		return false
	}
	return true
}

// suspect counts one accusation against the workers that most members reported as the cause.
func (jc *controller) suspect(now time.Duration) {
	jc.trouble.counted = true
	most := 0
	for id, by := range jc.accused {
		if id != 0 {
			most = max(most, len(by))
		}
	}
	for id, by := range jc.accused {
		if id != 0 && len(by) == most { // where two accuse each other, both count until one of them is gone
			jc.suspects[id] = append(jc.recent(now, jc.suspects[id]), now)
		}
	}
}

// examine counts accusations, and notices a ring in which all members wait.
func (jc *controller) examine(now time.Duration) {
	if t := jc.trouble; t != nil && !t.counted && jc.broken(now) && jc.allThere(now) {
		jc.suspect(now)
	}
	hung, members := 0, 0
	for _, p := range jc.ranks {
		if p != nil {
			members++
			hung += one(p.st.View == jc.v.Number && p.st.Phase == Reducing && now-p.moved > jc.c.Times.StuckAfter)
		}
	}
	if members > 0 && hung == members && jc.trouble == nil {
		jc.trouble = &trouble{at: now, what: Fault{Kind: "silence", Text: "all workers are waiting in the all-reduce, with no progress for " + seconds(jc.c.Times.StuckAfter.Seconds())}}
	}
}

// stuck reports a member that makes no progress, and removes it once others have waited for too long.
func (jc *controller) stuck(now time.Duration, p *peer) going {
	patience := jc.patience(p)
	if patience == 0 || now-p.moved <= patience {
		return going{}
	}
	still := seconds((now - p.moved).Seconds())
	if now-p.moved > 2*patience && jc.awaited(p.w.ID) {
		return going{now, 0, &Leave{Cause: Stuck, DetectSeconds: (now - p.moved).Seconds(), Text: "it sends heartbeats but has made no progress for " + still + " while other workers wait"}}
	}
	if !p.stuckTold {
		p.stuckTold = true
		jc.notes = append(jc.notes, Command{Note: &Note{Topic: TopicSlow, Worker: p.w.ID, Warning: true, Job: jc.job,
			Text: p.w.name() + " sends heartbeats but has made no progress for " + still, Advice: Stuck.advice(p.w)}})
		jc.by(now)
	}
	return going{}
}

// lose records that a member is removed for a fault.
func (jc *controller) lose(j *Job, w *Worker, g going) {
	jc.recur(j, w, g.leave)
	if jc.faultAt == 0 {
		jc.faultAt = max(g.at, 1)
		if t := jc.trouble; t != nil {
			jc.faultAt = max(min(jc.faultAt, t.at), 1) // others noticed first
		}
	}
}
