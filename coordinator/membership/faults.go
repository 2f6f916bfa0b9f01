package membership

import (
	"slices"
	"time"

	"mp/internal/quantity"
)

// This file handles ring faults and stalled members of a view. A fault report names a suspect, the member that the
// reporter blames; a worker with too many such accusations is removed.

// faultReport is the first fault reported for the current view.
type faultReport struct {
	at       time.Duration
	reporter uint64
	fault    Fault

	counted bool // its suspects have been counted as accused
}

// recordFault records a member's fault report. It returns true if this is the first fault of the view.
func (jc *controller) recordFault(now time.Duration, reporter uint64, f Fault) bool {
	if slices.Contains(jc.accusers[f.Suspect], reporter) {
		return false
	}
	jc.accusers[f.Suspect] = append(jc.accusers[f.Suspect], reporter)
	if jc.fault != nil {
		return false
	}
	jc.fault = &faultReport{at: now, reporter: reporter, fault: f}
	return true
}

// allMembersAlive reports whether every member of the current view has sent a recent heartbeat.
func (jc *controller) allMembersAlive(now time.Duration) bool {
	for _, p := range jc.ranks {
		if p == nil || !p.connected || now-p.lastHeartbeat > 3*jc.heartbeatInterval {
			return false
		}
	}
	return true
}

// stallTimeout returns how long a member may make no progress before it is reported. After twice
// that it is removed if it blocks other members. 0 means no limit, because the member is itself
// waiting.
func (jc *controller) stallTimeout(p *peer) time.Duration {
	t := jc.config.Timeouts.StuckAfter
	switch {
	case !p.hasStatus:
		return 0
	case p.status.View != jc.view.Number || p.status.Phase == Computing || p.status.Phase == Validating:
		return t
	case p.status.Phase == Reducing || p.status.Phase == Ready || p.status.Phase == Paused:
		return 0
	}
	return 2 * t // loading, copying or saving may take long without reporting progress
}

// isAwaited reports whether another member is blocked in a collective, and so may be waiting for
// the worker.
func (jc *controller) isAwaited(worker uint64) bool {
	for _, p := range jc.ranks {
		if p == nil || p.worker.ID == worker || p.status.View != jc.view.Number {
			continue
		}
		if p.status.Phase == Reducing || p.status.Phase == Forming {
			return true
		}
	}
	return false
}

// isViewBroken reports whether a fault has lasted long enough to replace the view, although all members are alive.
func (jc *controller) isViewBroken(now time.Duration) bool {
	report := jc.fault
	if report == nil {
		return false
	}
	// Back off exponentially while views keep failing without an update in between.
	due := report.at + min(jc.config.Timeouts.FaultWait<<min(jc.retries, 10), jc.config.Timeouts.FailAfter)
	if now < due {
		jc.scheduleWakeup(due)
		return false
	}
	// A suspect without a heartbeat since the fault may be dead, so wait for its shortened timeout.
	p := jc.peers[report.fault.Suspect]
	isConnectedMember := p != nil && jc.isMember(p) && p.connected
	if isConnectedMember && p.lastHeartbeat <= report.at {
		jc.scheduleWakeup(p.lastHeartbeat + 3*jc.heartbeatInterval + 1)
		return false
	}
	return true
}

// countAccusations adds one accusation to each of the workers that the most members blamed for the
// fault.
func (jc *controller) countAccusations(now time.Duration) {
	jc.fault.counted = true
	most := 0
	for id, accusers := range jc.accusers {
		if id != 0 {
			most = max(most, len(accusers))
		}
	}
	for id, accusers := range jc.accusers {
		if id != 0 && len(accusers) == most { // two that accuse each other both count, until one is removed
			jc.accusations[id] = append(jc.withinWindow(now, jc.accusations[id]), now)
		}
	}
}

// checkRing counts the accusations of a ring fault whose members are all alive, and reports a fault
// if all of them hang in the all-reduce.
func (jc *controller) checkRing(now time.Duration) {
	uncounted := jc.fault != nil && !jc.fault.counted
	if uncounted && jc.isViewBroken(now) && jc.allMembersAlive(now) {
		jc.countAccusations(now)
	}

	timeout := jc.config.Timeouts.StuckAfter
	hung := 0
	members := 0
	for _, p := range jc.ranks {
		if p != nil {
			members++
			isReducing := p.status.View == jc.view.Number && p.status.Phase == Reducing
			hung += boolToInt(isReducing && now-p.lastProgress > timeout)
		}
	}
	if members > 0 && hung == members && jc.fault == nil {
		text := "all workers are waiting in the all-reduce, with no progress for " + quantity.FormatDuration(timeout)
		jc.fault = &faultReport{at: now, fault: Fault{Kind: "silence", Text: text}}
	}
}

// detectStall logs a member that makes no progress, and returns its removal once it has blocked the others for too long.
func (jc *controller) detectStall(now time.Duration, p *peer) pendingRemoval {
	awaitsRepair := p.isSetAside() && p.status.Phase == Saving
	if awaitsRepair && !jc.isAwaited(p.worker.ID) { // it is not hung, and killing it would lose its state
		p.lastProgress = now
	}

	timeout := jc.stallTimeout(p)
	stalled := now - p.lastProgress
	if timeout == 0 || stalled <= timeout {
		return pendingRemoval{}
	}
	text := "sends heartbeats but has made no progress for " + quantity.FormatDuration(stalled)
	if stalled > 2*timeout && jc.isAwaited(p.worker.ID) {
		leave := &Leave{Cause: Stuck, DetectSeconds: stalled.Seconds(), Text: "it " + text + " while other workers wait"}
		return pendingRemoval{detectedAt: now, leave: leave}
	}
	if !p.stuckLogged {
		p.stuckLogged = true
		jc.pendingNotes = append(jc.pendingNotes, Command{Note: &Note{
			Topic: TopicSlow, Worker: p.worker.ID, Warning: true, Job: jc.job,
			Text: p.worker.displayName() + " " + text, Advice: Stuck.advice(p.worker),
		}})
		jc.scheduleWakeup(now)
	}
	return pendingRemoval{}
}

// recordMemberLoss records that a member is being removed for a fault. It counts the loss towards
// failing a job whose workers keep crashing at one step, and starts timing the recovery.
func (jc *controller) recordMemberLoss(j *Job, w *Worker, r pendingRemoval) {
	jc.countLostAttempt(j, w, r.leave)
	if jc.faultAt == 0 {
		jc.faultAt = max(r.detectedAt, 1)
		if jc.fault != nil { // another member may have detected it first
			jc.faultAt = max(min(jc.faultAt, jc.fault.at), 1)
		}
	}
}
