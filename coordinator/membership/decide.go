package membership

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"
)

// Decide returns the commands to propose, in order: they record progress, remove failed workers,
// quarantine failing devices, replace views, and start and end jobs. Before the next call, each of
// them must have been applied or be known to have failed. After applying commands, call Decide
// again immediately: it returns none once nothing needs to change.
func (l *Leader) Decide(now time.Duration, s *State) []Command {
	l.advanceClock(now)
	l.nextWakeup = now + l.config.Timeouts.Heartbeat
	l.syncState(now, s)

	out := l.pendingNotes
	l.pendingNotes = nil
	if !l.announced && l.config.Node != "" {
		l.announced = true
		out = append(out, Command{Note: &Note{Topic: TopicLeader, Text: "coordinator " + l.config.Node + " is the leader"}})
	}
	out = append(out, l.logDiskFaults()...)
	if closed := l.closeViews(s); closed != nil {
		return append(out, closed...)
	}

	scheduled := l.schedule(now, s)
	for j, jc := range l.activeJobs() {
		// Commit the job's updates, then look for faults and hangs of its ring.
		out = append(out, jc.proposeProgress(now, j)...)
		jc.checkRing(now)
	}

	removals := l.findRemovals(now, s)
	for _, r := range removals {
		out = append(out, Command{Leave: r.leave})
	}
	out = append(out, l.updateQuarantines(now, s)...)

	for j, jc := range l.activeJobs() {
		next := jc.proposeEnd(now, s, j)
		if len(next) == 0 {
			next = jc.nextView(now, s, j, removals)
		}
		out = append(out, next...)
	}
	return append(out, scheduled...)
}

// CountJobs returns the number of jobs that the last Decide considered.
func (l *Leader) CountJobs() int { return len(l.jobs) }

// activeJobs yields the active jobs with their controllers, in priority order.
func (l *Leader) activeJobs() iter.Seq2[*Job, *controller] {
	return func(yield func(*Job, *controller) bool) {
		for _, j := range l.jobs {
			if j.isActive() && !yield(j, l.controllers[j.ID]) {
				return
			}
		}
	}
}

// closeViews returns the commands that release the workers of jobs that have ended or were drained,
// by replacing their views with empty ones.
func (l *Leader) closeViews(s *State) (out []Command) {
	for v := range s.Views() {
		if v.Job == "" || l.controllers[v.Job] != nil {
			continue
		}
		reason := v.Job + " has ended"
		if old := s.Job(v.Job); old != nil {
			reason = fmt.Sprintf("%s has ended (%s): %s", old.ID, old.State, old.Reason)
		}
		out = append(out, Command{SetView: &SetView{Base: v.Number, Waiting: WaitIdle, Reason: reason}})
	}
	return out
}

// syncState updates the leader's soft state from the entries that were applied since the last call:
// its workers, a controller for each active job, the order of the training jobs that can be scheduled,
// and the heartbeat interval.
func (l *Leader) syncState(now time.Duration, s *State) {
	workersChanged := l.workersVersion != s.workersVersion
	if workersChanged {
		l.syncWorkers(now, s)
	}
	for id, jc := range l.controllers {
		if s.activeJob(id) == nil {
			jc.releaseMembers()
			delete(l.controllers, id)
		}
	}

	l.jobs = l.jobs[:0]
	interval := l.config.Timeouts.HeartbeatInterval(len(s.Workers))
	for _, j := range s.Jobs {
		if j.AwaitsCopy {
			continue
		}
		schedulable := j.State == JobQueued && j.Attack == nil && len(j.MissingInputs()) == 0
		if j.isActive() || schedulable {
			l.jobs = append(l.jobs, j)
		}
		if !j.isActive() {
			continue
		}
		jc := l.controllers[j.ID]
		if jc == nil {
			jc = &controller{
				liveness: l.liveness, job: j.ID, speedCheckUpdate: j.Update,
				accusers: map[uint64][]uint64{}, standbys: map[uint64]standby{},
			}
			l.controllers[j.ID] = jc
		}
		jc.syncView(now, s, j, workersChanged)
		interval = max(interval, jc.viewHeartbeat)
	}

	slices.SortStableFunc(l.jobs, func(x, y *Job) int { return cmp.Compare(y.Priority, x.Priority) })

	if l.newestView != s.View.Number {
		l.newestView = s.View.Number
		l.newestViewAt = now
	}
	// Workers learn the interval from their view, so expect a shorter one only once all have received the newest view.
	if interval > l.heartbeatInterval || now > l.newestViewAt+l.config.Timeouts.FailAfter {
		l.heartbeatInterval = interval
	}
}

// syncWorkers rebuilds peerList, the leader's soft state per worker, from State.Workers, and drops
// that of removed workers.
func (l *Leader) syncWorkers(now time.Duration, s *State) {
	l.workersVersion = s.workersVersion
	l.peerList = l.peerList[:0]
	for _, w := range s.Workers {
		p := l.ensurePeer(now, w.ID)
		p.worker = w
		l.peerList = append(l.peerList, p)
	}
	if len(l.peers) > len(s.Workers) {
		for id := range l.peers {
			if s.Worker(id) == nil {
				delete(l.peers, id)
				delete(l.accusations, id)
			}
		}
	}
}
