package membership

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// shortOfWorkers is part of the reason of every job that has fewer workers than its minimum.
const shortOfWorkers = " required: waiting for "

func shortage(workers, least int) string {
	return fmt.Sprintf("%s of %d%s%d more", plural(workers, "worker"), least, shortOfWorkers, least-workers)
}

// queue starts the first queued job that can start, unless one is running, and records why those before it cannot.
func (l *Leader) queue(now time.Duration, s *State) (out []Command) {
	running, passed := s.Running(), false
	if c := l.requeue(s); running == nil && c != nil {
		return c
	}
	l.startable = false
	for _, j := range s.Jobs {
		if j.State != JobQueued || len(j.Missing()) > 0 {
			continue
		}
		ready, why := l.readyFor(s, j)
		short := why != ""
		l.startable = l.startable || !short
		wasShort := strings.Contains(j.Reason, shortOfWorkers) || strings.HasPrefix(j.Reason, "waiting for workers")
		switch {
		case running != nil && (short && l.minWorkers(j) > 1 || wasShort):
			why = cmp.Or(why, "waiting for "+running.ID+" to end")
		case running != nil:
			continue
		case short:
			passed = true
		default:
			if j.undecided() {
				why = l.gather(now, len(ready), "before choosing the automatic options")
			} else if passed { // a cluster that is still starting keeps the order of its jobs
				why = l.gather(now, len(ready), "before passing earlier jobs")
			}
			if why == "" {
				return append(out, Command{Start: l.start(s, j, ready)})
			}
		}
		if j.Reason != clip(why, maxText) {
			out = append(out, Command{Note: &Note{Topic: TopicJob, Job: j.ID, Text: why, Waits: true}})
		}
		if running == nil && !short {
			return out
		}
	}
	l.gathering = 0
	return out
}

// readyFor returns workers that can start a job, and the reason if they are too few.
func (l *Leader) readyFor(s *State, j *Job) (ready []Hello, why string) {
	least := l.minWorkers(j)
	why = "waiting for workers; start one with `mp worker`"
	for i, w := range s.Workers {
		p := l.roll[i]
		if !p.connected || !p.spoke || p.st.Phase == Loading || p.st.Leaving || l.isOther(w.Hello.Version) {
			continue
		}
		if what := j.Data.differs(w.Hello.Data); what != "" || w.Hello.Data.TrainImages == 0 {
			why = "waiting for workers that have the job's dataset; " + w.name() + ": " + what
		} else if ready = append(ready, w.Hello); len(ready) >= least && (!j.undecided() && l.c.ExpectedWorkers == 0 || s.Running() != nil) {
			break
		}
	}
	switch {
	case len(ready) >= least:
		why = ""
	case len(ready) > 0:
		why = shortage(len(ready), least) + " (--min-workers)"
	}
	return ready, why
}
