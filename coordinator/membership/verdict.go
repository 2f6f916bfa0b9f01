package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// forgetAfter is after how many Times.Window without a fault a device's record is clean again.
const forgetAfter = 10

// faultsAreMany is how many faults of one suspect within Times.Window have a consequence.
const faultsAreMany = 3

// going is a worker that is being removed.
type going struct {
	at    time.Duration // noticed
	order uint64
	leave *Leave
}

func isGoing(all []going, worker uint64) bool {
	for i := range all {
		if all[i].leave.Worker == worker {
			return true
		}
	}
	return false
}

// removals says who is in no more, the first cause first.
func (l *Leader) removals(now time.Duration, s *State) []going {
	if t := l.trouble; t != nil && !t.counted && l.broken(now, s) && l.allThere(now) {
		l.suspect(now)
	}
	open := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return !j.State.Ended() })
	dismiss := l.c.Dismiss && s.JobCount > 0 && !open
	var all []going
	hung, members := 0, 0
	unsaved, outdated := l.unsaved(s), l.outdated(s)
	guarded := unsaved && !l.late(now)
	for i, w := range s.Workers {
		p := l.roll[i]
		g := l.verdict(now, w, p, s)
		switch {
		case g.leave != nil:
		case p.st.Leaving && !l.member(p) && !(guarded && p.st.Job == l.job && p.st.CaughtUp):
			g.leave = &Leave{Worker: w.ID, Cause: Drained}
			if unsaved && p.st.Job == l.job && p.st.CaughtUp {
				g.leave.Unsaved, g.leave.Text = true, fmt.Sprintf("saving has stalled, so update %d is in no checkpoint", p.st.Update)
			}
		case p.connected && l.isOther(w.Hello.Version) && !l.member(p) && !outdated:
			g.leave = &Leave{Worker: w.ID, Cause: Drained, Text: "the coordinators run version " + l.c.Version}
		case dismiss && !l.member(p):
			g.leave = &Leave{Worker: w.ID, Cause: Finished}
		}
		if l.member(p) {
			members++
			if p.st.View == l.view && p.st.Phase == Reducing && now-p.moved > l.c.Times.StuckAfter {
				hung++
			}
		}
		if g.leave == nil {
			continue
		}
		g.leave.Worker = w.ID
		if g.leave.Cause.Fault() {
			l.failed(now, w, g.leave.Cause)
			if l.member(p) {
				l.recur(s, w, g.leave)
			}
			if l.member(p) && s.View.Job == l.job && l.job != "" && l.faultAt == 0 {
				l.faultAt = max(g.at, 1)
				if t := l.trouble; t != nil {
					l.faultAt = max(min(l.faultAt, t.at), 1) // others noticed first
				}
			}
		}
		all = append(all, g)
	}
	if members > 0 && hung == members && l.trouble == nil {
		l.trouble = &trouble{at: now, what: Fault{Kind: "silence", Text: "all workers are waiting in the all-reduce, with no progress for " + seconds(l.c.Times.StuckAfter.Seconds())}}
	}
	slices.SortStableFunc(all, func(x, y going) int { return cmp.Or(cmp.Compare(x.at, y.at), cmp.Compare(x.order, y.order)) })
	return all
}

// verdict says whether a worker has failed.
func (l *Leader) verdict(now time.Duration, w *Worker, p *peer, s *State) going {
	t := l.c.Times
	quiet := now - p.heard
	switch {
	case !p.connected && p.gone != "":
		cause, text := p.end(s, w.ID)
		return going{p.goneAt, p.order, &Leave{Cause: cause, Text: text, DetectSeconds: max(0, (p.goneAt - p.heard).Seconds())}}
	case !p.connected && quiet > t.Grace:
		return going{now, 0, &Leave{Cause: Absent, Text: "no heartbeat for " + seconds(quiet.Seconds()) + " since the leader election or its admission"}}
	case !p.connected && quiet > t.Election && len(l.accused[w.ID]) > 0:
		return going{now, 0, &Leave{Cause: Absent, Text: fmt.Sprintf("no heartbeat for %s since the leader election, and %s reports: %s", seconds(quiet.Seconds()), s.Name(l.trouble.by), l.trouble.what.Text)}}
	case !p.connected:
		l.by(p.heard + t.Grace + 1)
		return going{}
	case quiet > t.FailAfter:
		return going{p.heard + t.FailAfter, 0, &Leave{Cause: Silent, Text: "no heartbeat for " + seconds(quiet.Seconds()), DetectSeconds: quiet.Seconds()}}
	case l.trouble != nil && p.heard <= l.trouble.at && quiet > 3*l.beat && len(l.accused[w.ID]) > 0:
		return going{now, 0, &Leave{Cause: Silent, DetectSeconds: quiet.Seconds(),
			Text: fmt.Sprintf("no heartbeat for %s, and %s reports: %s", seconds(quiet.Seconds()), s.Name(l.trouble.by), l.trouble.what.Text)}}
	}
	l.by(p.heard + t.FailAfter + 1)
	if len(l.suspects) > 0 {
		if times := l.recent(now, l.suspects[w.ID]); len(times) >= faultsAreMany {
			delete(l.suspects, w.ID)
			return going{now, 0, &Leave{Cause: Accused, Text: fmt.Sprintf("other workers blamed it for %d faults within %s", len(times), seconds(t.Window.Seconds()))}}
		}
	}
	if patience := l.patience(p); patience > 0 && now-p.moved > patience {
		still := seconds((now - p.moved).Seconds())
		if now-p.moved > 2*patience && l.awaited(w.ID) {
			return going{now, 0, &Leave{Cause: Stuck, DetectSeconds: (now - p.moved).Seconds(), Text: "it sends heartbeats but has made no progress for " + still + " while other workers wait"}}
		}
		if !p.stuckTold {
			p.stuckTold = true
			l.notes = append(l.notes, Command{Note: &Note{Topic: TopicSlow, Worker: w.ID, Warning: true, Job: l.job,
				Text: w.name() + " sends heartbeats but has made no progress for " + still, Advice: Stuck.advice(w)}})
			l.by(now)
		}
	}
	return going{}
}

// recent drops the times that are too long ago to be counted together.
func (l *liveness) recent(now time.Duration, times []time.Duration) []time.Duration {
	for len(times) > 0 && now-times[0] > l.c.Times.Window {
		times = times[1:]
	}
	return times
}

// failed counts a fault of a device.
func (l *liveness) failed(now time.Duration, w *Worker, c Cause) {
	if c == Absent || !c.Fault() {
		return
	}
	d := w.Hello.device()
	l.failures[d] = append(l.recent(now, l.failures[d]), now)
	if c == Accused { // of as many faults: it would be back at once, and break the ring as often again
		l.failures[d] = append(l.failures[d], slices.Repeat([]time.Duration{now}, faultsAreMany-1)...)
	}
	if h := l.held[d]; h != nil {
		h.forget = now + forgetAfter*l.c.Times.Window
	}
}

// pause is how long the level-th quarantine of a device lasts: 5, 10, 20, ... at most 300 times FailAfter.
func (c LeaderConfig) pause(level uint32) time.Duration {
	times := min(time.Duration(5)<<min(max(level, 1)-1, 6), 300)
	return times * c.Times.FailAfter
}

// quarantines says which devices stay out for a while, and which may come back.
func (l *liveness) quarantines(now time.Duration, s *State) []Command {
	if len(l.failures) == 0 && len(s.Quarantines) == 0 {
		return nil
	}
	var out []Command
	for d, times := range l.failures {
		times = l.recent(now, times)
		if len(times) == 0 {
			delete(l.failures, d)
			continue
		}
		l.failures[d] = times
		if len(times) < faultsAreMany {
			continue
		}
		delete(l.failures, d)
		level := uint32(1)
		if r := s.record(d.machine, d.device); r != nil {
			level = r.Level + 1
		}
		pause := l.c.pause(level)
		l.held[d] = &held{until: now + pause, forget: now + pause + forgetAfter*l.c.Times.Window}
		out = append(out, Command{Quarantine: &Quarantine{Machine: d.machine, Device: d.device, Seconds: pause.Seconds(),
			Reason: fmt.Sprintf("%s on machine %s failed %d times within %s", d.device, d.machine, len(times), seconds(l.c.Times.Window.Seconds()))}})
	}
	slices.SortFunc(out, func(x, y Command) int {
		return cmp.Or(cmp.Compare(x.Quarantine.Machine, y.Quarantine.Machine), cmp.Compare(x.Quarantine.Device, y.Quarantine.Device))
	})
	for _, r := range s.Quarantines {
		d := device{r.Machine, r.Device}
		h := l.held[d]
		switch {
		case h == nil: // another leader's, which this one has not seen before
			l.held[d] = &held{until: now + l.c.pause(r.Level), forget: now + l.c.pause(r.Level) + forgetAfter*l.c.Times.Window}
		case now >= h.forget:
			delete(l.held, d)
			out = append(out, Command{Release: &Release{Machine: r.Machine, Device: r.Device, Forget: true}})
		case r.Active && now >= h.until:
			out = append(out, Command{Release: &Release{Machine: r.Machine, Device: r.Device}})
		case r.Active:
			l.by(h.until)
		}
	}
	return out
}
