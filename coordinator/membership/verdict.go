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
	open := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return !j.State.Ended() })
	dismiss, outdated := l.c.Dismiss && s.JobCount > 0 && !open, l.outdated(s)
	var all []going
	for _, p := range l.roll {
		w := p.w
		g := l.verdict(now, w, p, s)
		switch {
		case g.leave != nil || p.view != nil:
		case p.st.Leaving && (p.home == nil || !p.home.guarded):
			g.leave = &Leave{Cause: Drained}
			if p.home != nil && p.home.losing {
				g.leave.Unsaved, g.leave.Job, g.leave.Text = true, p.home.job, fmt.Sprintf("saving has stalled, so update %d is in no checkpoint", p.st.Update)
			}
		case p.connected && l.isOther(w.Hello.Version) && outdated == nil:
			g.leave = &Leave{Cause: Drained, Text: "the coordinators run version " + l.c.Version}
		case dismiss:
			g.leave = &Leave{Cause: Finished}
		}
		if g.leave == nil {
			continue
		}
		g.leave.Worker = w.ID
		if l.failed(now, w, g.leave.Cause); g.leave.Cause.Fault() && p.view != nil {
			p.view.lose(s.Job(p.view.job), w, g)
		}
		all = append(all, g)
	}
	slices.SortStableFunc(all, func(x, y going) int { return cmp.Or(cmp.Compare(x.at, y.at), cmp.Compare(x.order, y.order)) })
	return all
}

// verdict says whether a worker has failed.
func (l *liveness) verdict(now time.Duration, w *Worker, p *peer, s *State) going {
	t := l.c.Times
	quiet := now - p.heard
	var reported *trouble // the fault of its view, if others blame it
	if p.view != nil && len(p.view.accused[w.ID]) > 0 {
		reported = p.view.trouble
	}
	switch {
	case !p.connected && p.gone != "":
		cause, text := p.end(s, w.ID)
		return going{p.goneAt, p.order, &Leave{Cause: cause, Text: text, DetectSeconds: max(0, (p.goneAt - p.heard).Seconds())}}
	case !p.connected && quiet > t.Grace:
		return going{now, 0, &Leave{Cause: Absent, Text: "no heartbeat for " + seconds(quiet.Seconds()) + " since the leader election or its admission"}}
	case !p.connected && quiet > t.Election && reported != nil:
		return going{now, 0, &Leave{Cause: Absent, Text: fmt.Sprintf("no heartbeat for %s since the leader election, and %s reports: %s", seconds(quiet.Seconds()), s.Name(reported.by), reported.what.Text)}}
	case !p.connected:
		l.by(p.heard + t.Grace + 1)
		return going{}
	case quiet > t.FailAfter:
		return going{p.heard + t.FailAfter, 0, &Leave{Cause: Silent, Text: "no heartbeat for " + seconds(quiet.Seconds()), DetectSeconds: quiet.Seconds()}}
	case reported != nil && p.heard <= reported.at && quiet > 3*l.beat:
		return going{now, 0, &Leave{Cause: Silent, DetectSeconds: quiet.Seconds(),
			Text: fmt.Sprintf("no heartbeat for %s, and %s reports: %s", seconds(quiet.Seconds()), s.Name(reported.by), reported.what.Text)}}
	}
	l.by(p.heard + t.FailAfter + 1)
	if len(l.suspects) > 0 {
		if times := l.recent(now, l.suspects[w.ID]); len(times) >= faultsAreMany {
			delete(l.suspects, w.ID)
			return going{now, 0, &Leave{Cause: Accused, Text: fmt.Sprintf("other workers blamed it for %d faults within %s", len(times), seconds(t.Window.Seconds()))}}
		}
	}
	if p.view != nil {
		return p.view.stuck(now, p)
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
