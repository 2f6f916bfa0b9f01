package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
)

// faultThreshold is the number of faults within the fault window, Timeouts.Window, at which a
// worker is removed or a device is quarantined (kept out of views).
const faultThreshold = 3

// pendingRemoval is the decision to remove a worker. In the zero value, leave is nil and the worker stays.
type pendingRemoval struct {
	detectedAt time.Duration
	order      uint64 // breaks ties in detectedAt: the order in which the sessions ended
	leave      *Leave // the command that removes it
}

func isBeingRemoved(removals []pendingRemoval, worker uint64) bool {
	for i := range removals {
		if removals[i].leave.Worker == worker {
			return true
		}
	}
	return false
}

// findRemovals returns the workers to remove from the cluster, in order of detection, and records their failures.
func (l *Leader) findRemovals(now time.Duration, s *State) []pendingRemoval {
	hasWork := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return !j.State.Ended() })
	var removals []pendingRemoval
	for _, p := range l.peerList {
		w := p.worker
		r := l.detectFailure(now, w, p, s)
		if r.leave == nil && p.memberOf == nil { // a healthy worker must first be out of its view
			r.leave = l.orderlyLeave(p, l.isSurplus(now, s, p, hasWork))
		}
		if r.leave == nil {
			continue
		}
		r.leave.Worker = w.ID
		l.recordDeviceFailure(now, w, r.leave.Cause)
		if r.leave.Cause.IsFault() && p.memberOf != nil {
			p.memberOf.recordMemberLoss(s.Job(p.memberOf.job), w, r)
		}
		removals = append(removals, r)
	}
	slices.SortStableFunc(removals, func(x, y pendingRemoval) int {
		return cmp.Or(cmp.Compare(x.detectedAt, y.detectedAt), cmp.Compare(x.order, y.order))
	})
	return removals
}

// orderlyLeave returns the Leave for a healthy worker outside any view that is draining or no longer
// needed (dismiss), or nil. A draining worker stays while its job must still save the state that it has (holdForSave).
func (l *Leader) orderlyLeave(p *peer, dismiss bool) *Leave {
	isHeldForSave := p.ownedBy != nil && p.ownedBy.holdForSave
	switch {
	case p.status.Leaving && !isHeldForSave:
		leave := &Leave{Cause: Drained}
		// stateAtRisk: only departing workers have the job's newest state.
		if p.ownedBy != nil && p.ownedBy.stateAtRisk {
			leave.Unsaved = true
			leave.Job = p.ownedBy.job
			leave.Text = fmt.Sprintf("saving has stalled, so update %d is in no checkpoint", p.status.Update)
		}
		return leave
	case dismiss:
		return &Leave{Cause: Finished}
	}
	return nil
}

// detectFailure is the failure detector. It returns the removal of a worker that has failed, or the
// zero value. A worker has failed if its session broke, it has not reconnected within the Grace
// timeout, it has been silent for FailAfter, it has too many accusations, or it blocks its view
// without progress. A suspect has shorter timeouts.
func (l *liveness) detectFailure(now time.Duration, w *Worker, p *peer, s *State) pendingRemoval {
	t := l.config.Timeouts
	silence := now - p.lastHeartbeat
	var report *faultReport // the fault of its view, if it is a suspect
	if p.memberOf != nil && len(p.memberOf.accusers[w.ID]) > 0 {
		report = p.memberOf.fault
	}
	noHeartbeat := func() string { return "no heartbeat for " + quantity.FormatDuration(silence) }
	accusation := func() string { return fmt.Sprintf(", and %s reports: %s", s.Name(report.reporter), report.fault.Text) }

	switch {
	case versionsDiffer(l.config.Version, w.Hello.Version): // it cannot reconnect, and has not failed
		return pendingRemoval{detectedAt: now, leave: &Leave{Cause: Drained, Text: "the coordinators run version " + l.config.Version}}
	case !p.connected && p.disconnectReason != "":
		cause, text := p.disconnectCause(w.ID)
		leave := &Leave{Cause: cause, Text: text, DetectSeconds: max(0, (p.disconnectedAt - p.lastHeartbeat).Seconds())}
		return pendingRemoval{detectedAt: p.disconnectedAt, order: p.disconnectOrder, leave: leave}
	case !p.connected && silence > t.Grace:
		leave := &Leave{Cause: Absent, Text: noHeartbeat() + " since the leader election or its admission"}
		return pendingRemoval{detectedAt: now, leave: leave}
	case !p.connected && silence > t.Election && report != nil:
		leave := &Leave{Cause: Absent, Text: noHeartbeat() + " since the leader election" + accusation()}
		return pendingRemoval{detectedAt: now, leave: leave}
	case !p.connected:
		l.scheduleWakeup(p.lastHeartbeat + t.Grace + 1)
		return pendingRemoval{}
	case silence > t.FailAfter:
		leave := &Leave{Cause: Silent, Text: noHeartbeat(), DetectSeconds: silence.Seconds()}
		return pendingRemoval{detectedAt: p.lastHeartbeat + t.FailAfter, leave: leave}
	case report != nil && p.lastHeartbeat <= report.at && silence > 3*l.heartbeatInterval:
		leave := &Leave{Cause: Silent, Text: noHeartbeat() + accusation(), DetectSeconds: silence.Seconds()}
		return pendingRemoval{detectedAt: now, leave: leave}
	}

	l.scheduleWakeup(p.lastHeartbeat + t.FailAfter + 1)
	if len(l.accusations) > 0 {
		if times := l.withinWindow(now, l.accusations[w.ID]); len(times) >= faultThreshold {
			delete(l.accusations, w.ID)
			text := fmt.Sprintf("other workers blamed it for %d faults within %s", len(times), quantity.FormatDuration(t.Window))
			return pendingRemoval{detectedAt: now, leave: &Leave{Cause: Accused, Text: text}}
		}
	}
	if p.memberOf != nil {
		return p.memberOf.detectStall(now, p)
	}
	return pendingRemoval{}
}

// withinWindow drops the times, which must be ascending, that are older than the fault window.
func (l *liveness) withinWindow(now time.Duration, times []time.Duration) []time.Duration {
	for len(times) > 0 && now-times[0] > l.config.Timeouts.Window {
		times = times[1:]
	}
	return times
}
