package membership

import "time"

// Decide returns what to propose next, in this order. Every command must have been applied, or be known not to be, before
// Decide is called again; after commands were applied, call it again at once: it returns none when all is as it should be.
func (l *Leader) Decide(now time.Duration, s *State) []Command {
	l.look(now)
	l.wake = now + l.c.Times.Heartbeat
	l.follow(now, s)
	out := l.notes
	l.notes = nil
	if !l.told && l.c.Node != "" {
		l.told = true
		out = append(out, Command{Note: &Note{Topic: TopicLeader, Text: "coordinator " + l.c.Node + " is the leader"}})
	}
	out = append(out, l.record(now, s)...)
	going := l.removals(now, s)
	for _, g := range going {
		out = append(out, Command{Leave: g.leave})
	}
	out = append(out, l.quarantines(now, s)...)
	var next []Command
	if j := s.Running(); j != nil {
		next = l.conclude(now, s, j)
	} else {
		next = l.queue(now, s)
	}
	if len(next) == 0 {
		next = l.arrange(now, s, going)
	}
	if len(next) == 0 && s.Running() != nil && now >= l.queued+l.c.Times.FailAfter {
		l.queued, next = now, l.queue(now, s)
	}
	return append(out, next...)
}

// follow notices what the log changed since the last time.
func (l *Leader) follow(now time.Duration, s *State) {
	j := s.Running()
	if id := idOf(j); id != l.job {
		l.job, l.known, l.faultAt, l.again, l.noState, l.finished, l.settling = id, nil, 0, 0, 0, 0, 0
		l.recurs = recurrence{} // a job that comes back after a drain has another chance
		l.review, l.short = review{}, 0
		for _, p := range l.peers {
			p.standby, p.standbys = standby{}, 0
		}
	}
	l.proven = 0
	if j != nil {
		l.proven = j.JobLedger.Proven
	}
	if now > l.viewAt+l.c.Times.FailAfter { // everybody has the view, and beats as it says
		l.beat = l.asked
	}
	if l.view == s.View.Number && l.roster == s.roster {
		return
	}
	l.enroll(now, s)
	if l.view == s.View.Number {
		return
	}
	l.view, l.viewAt, l.trouble = s.View.Number, now, nil
	l.asked = l.c.Times.Beat(len(s.Workers))
	l.beat = max(l.beat, l.asked)
	clear(l.accused)
	if l.view != l.followed.view {
		l.followed = following{}
	}
	l.formed = 0
	if j != nil {
		l.formed = j.Update
	}
	for i, p := range l.ranks {
		if p != nil {
			p.in, p.has, p.slow, p.stuckTold, p.moved = l.view, &s.View.Members[i], 0, false, now
			if p.st.Job == l.job {
				l.formed = max(l.formed, p.st.Update)
			}
		}
	}
}

// enroll looks up who is in, and who is in the view.
func (l *Leader) enroll(now time.Duration, s *State) {
	l.roster = s.roster
	l.roll, l.ranks = l.roll[:0], l.ranks[:0]
	for _, w := range s.Workers {
		p := l.peer(now, w.ID)
		p.w = w
		l.roll = append(l.roll, p)
	}
	if len(l.peers) > len(s.Workers) {
		for id := range l.peers {
			if s.Worker(id) == nil {
				delete(l.peers, id)
				delete(l.suspects, id)
			}
		}
	}
	for i := range s.View.Members {
		l.ranks = append(l.ranks, l.peers[s.View.Members[i].Worker])
	}
}

func idOf(j *Job) string {
	if j == nil {
		return ""
	}
	return j.ID
}
