package membership

import (
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
	"mp/internal/shell"
)

// candidate is a worker that could be in the next view.
type candidate struct {
	worker   *Worker
	peer     *peer
	isMember bool   // it is in the job's current view
	hasState bool   // it has the state of the last committed update, or a newer one
	leaving  bool   // it asked to leave, or is preempted
	update   uint64 // of its state, if hasState
}

// shards returns the candidate's shards in the current view.
func (c *candidate) shards() []uint32 {
	if c.isMember {
		return c.peer.member.Shards
	}
	return nil
}

// nextView returns the commands that replace the job's current view, roll the job back or complete
// its drain, or nil if nothing changes. Workers in removals, which are about to leave the cluster,
// are not used.
func (jc *controller) nextView(now time.Duration, s *State, j *Job, removals []pendingRemoval) []Command {
	jc.collectCandidates(j, removals)
	h := jc.summarizeHolders()
	if h.any {
		jc.stateLostAt = 0
	}
	switch {
	case j.State == JobDraining:
		return jc.drain(now, j, h)
	case versionsDiffer(jc.config.Version, j.Version): // no worker has its state, so there is no save view
		return jc.checkpointAndRequeue(now, j, h, requeueForUpgrade, "")
	case jc.isDisplaced(j):
		h.any = h.any && !jc.saveAbandoned
		return jc.checkpointAndRequeue(now, j, h, jc.preemptedBy, "saving "+j.ID+": "+jc.preemptedBy+" needs its workers")
	case jc.wouldLoseState(j, h) && !jc.isSaveStalled(now):
		return jc.saveBeforeLeaving(now, j)
	case j.State == JobPaused:
		return jc.proposeIdleView(j, WaitPaused, j.ID+" is paused", shell.Command("mp jobs resume {}", j.ID))
	case !h.staying && j.Update > j.checkpointUpdate():
		return jc.rollBack(now, j)
	}
	return jc.proposeTrainingView(now, s, j, !h.staying)
}

// isDisplaced reports whether preemption leaves the job fewer workers than it needs.
func (jc *controller) isDisplaced(j *Job) bool {
	staying := 0
	required := 1
	if j.State == JobRunning {
		staying = jc.pending
		required = jc.minWorkers(j)
	}
	for i := range jc.candidates {
		staying += boolToInt(!jc.candidates[i].leaving)
	}
	return jc.preemptedBy != "" && staying < required
}

// holderSummary summarizes the holders, which here are all candidates, members or not, with an
// up-to-date training state.
type holderSummary struct {
	any      bool   // there is a holder
	staying  bool   // there is a holder that is not leaving
	newest   uint64 // the highest update of a holder
	upToDate bool   // every holder is connected and, if it is a member, has reported in the current view
}

func (jc *controller) summarizeHolders() holderSummary {
	h := holderSummary{upToDate: true}
	for i := range jc.candidates {
		if c := &jc.candidates[i]; c.hasState {
			h.any = true
			h.staying = h.staying || !c.leaving
			h.newest = max(h.newest, c.update)
			isInOlderView := c.isMember && c.peer.status.View != jc.view.Number
			h.upToDate = h.upToDate && c.peer.connected && !isInOlderView
		}
	}
	return h
}

// wouldLoseState reports whether all workers with the training state are leaving, and no checkpoint has that state.
func (jc *controller) wouldLoseState(j *Job, h holderSummary) bool {
	allHoldersLeaving := h.any && !h.staying
	if !allHoldersLeaving {
		return false
	}
	aheadOfCheckpoint := h.newest > j.checkpointUpdate()
	// A preempted member may be in a step that it has not reported yet.
	mayAdvance := !jc.isStopped(h) && slices.ContainsFunc(jc.candidates, isPreemptedHolder)
	return aheadOfCheckpoint || mayAdvance
}

func isPreemptedHolder(c candidate) bool { return c.isMember && c.hasState && c.peer.preempted }

// isStopped reports whether no further step can happen, so that h.newest is final.
func (jc *controller) isStopped(h holderSummary) bool {
	isTraining := jc.hasMembers() && !jc.view.Save
	return h.upToDate && !isTraining
}

// updateSaveHold sets stateAtRisk if only departing workers have the newest state, and holdForSave
// if they must stay until it is saved. A save for a preempting job that has stalled for
// Timeouts.Window is abandoned, so that it does not block that job.
func (jc *controller) updateSaveHold(now time.Duration, j *Job) {
	jc.holdForSave = false
	jc.stateAtRisk = false

	progress := uint64(0)
	for _, p := range jc.ranks {
		if p != nil {
			progress += p.status.Progress
		}
	}
	if !jc.view.Save || progress != jc.progressSum {
		jc.progressSum = progress
		jc.savingAt = now
	}
	if jc.preemptedBy == "" {
		jc.saveAbandoned = false
	} else if now > jc.savingAt+jc.config.Timeouts.Window {
		jc.saveAbandoned = true
	}

	losesWorker := slices.ContainsFunc(jc.peerList, func(p *peer) bool {
		isDeparting := p.status.Leaving || p.preempted
		return p.ownedBy == jc && isDeparting
	})
	if losesWorker {
		jc.collectCandidates(j, nil)
		jc.stateAtRisk = jc.wouldLoseState(j, jc.summarizeHolders())
		jc.holdForSave = jc.stateAtRisk && !jc.isSaveStalled(now)
	}
}

// hasMembers reports whether the job's current view has members.
func (jc *controller) hasMembers() bool { return len(jc.view.Members) > 0 }

// collectCandidates lists the workers that could be in the next view: the current members by rank, then the others by ID.
func (jc *controller) collectCandidates(j *Job, removals []pendingRemoval) {
	jc.candidates = jc.candidates[:0]
	add := func(p *peer) {
		if isBeingRemoved(removals, p.worker.ID) {
			return
		}
		c := candidate{
			worker: p.worker, peer: p, isMember: jc.isMember(p), leaving: p.status.Leaving || p.preempted,
			hasState: p.hasState(j), update: p.status.Update,
		}
		hasReported := p.connected && p.hasStatus
		if c.isMember && !hasReported { // it may still reconnect to this leader, so rely on the view
			c.hasState = len(p.member.Shards) > 0
			c.update = j.Update
		}
		jc.candidates = append(jc.candidates, c)
	}
	for _, p := range jc.ranks {
		if p != nil {
			add(p)
		}
	}
	for _, p := range jc.peerList {
		if p.candidateOf == jc && !jc.isMember(p) {
			add(p)
		}
	}
	jc.dismissSetAside()
}

// proposeIdleView proposes a view without members, unless the current view is already idle for the same reason.
func (jc *controller) proposeIdleView(j *Job, waiting WaitReason, reason, advice string) []Command {
	datasetText := ""
	datasetFailed := false
	if waiting == WaitWorkers {
		datasetText, datasetFailed = jc.describeMissingDataset(j)
	}
	alreadyIdle := jc.view.Job == j.ID && !jc.hasMembers() && !jc.memberLost
	sameReason := jc.view.Waiting == waiting && datasetText == jc.datasetWaitText
	if alreadyIdle && sameReason {
		return nil
	}

	jc.awaitingJoinsSince = 0
	jc.datasetWaitText = datasetText
	if datasetText != "" {
		reason = "waiting for workers that can train it; " + datasetText
		advice = ""
	}
	return jc.proposeView(&SetView{
		Base: jc.view.Number, Job: j.ID, Waiting: waiting, DatasetFailed: datasetFailed, Reason: reason, Advice: advice,
	})
}

// proposeView returns the command for v. It sets v.Fault only if the current view has failed, so that a
// join or departure during a recovery does not count as another fault. applySetView handles lost members.
func (jc *controller) proposeView(v *SetView) []Command {
	isRecovering := jc.faultAt != 0
	viewFailed := jc.fault != nil
	v.Fault = isRecovering && viewFailed
	return []Command{{SetView: v}}
}

// rollBack returns the job to the newest state that still exists, usually a checkpoint. It first
// waits for the StateWait timeout, because a briefly disconnected worker may return with the
// committed state.
func (jc *controller) rollBack(now time.Duration, j *Job) []Command {
	if jc.stateLostAt == 0 {
		jc.stateLostAt = now
	}
	anyStaying := false
	target := j.checkpointUpdate()
	for i := range jc.candidates {
		c := &jc.candidates[i]
		anyStaying = anyStaying || !c.leaving
		if c.peer.connected && c.peer.isCaughtUp(j) && !c.leaving {
			target = max(target, c.peer.status.Update) // a stale state may be newer than the checkpoint
		}
	}

	if !anyStaying {
		return jc.proposeIdleView(j, WaitWorkers, "no workers are left", "start a worker with `mp worker`")
	}
	if due := jc.stateLostAt + jc.config.Timeouts.StateWait; now < due {
		jc.scheduleWakeup(due)
		reason := fmt.Sprintf("no worker has the training state of update %d; waiting %s for one to reconnect",
			j.Update, quantity.FormatDuration(jc.config.Timeouts.StateWait))
		return jc.proposeIdleView(j, WaitState, reason, "")
	}

	jc.stateLostAt = 0
	jc.pendingLedger = nil
	jc.noteRollBack(j)
	reason := "all workers with the latest training state were lost"
	return []Command{{RollBack: &RollBack{Job: j.ID, View: jc.view.Number, Update: target, Reason: reason}}}
}

// drain saves a checkpoint of a draining job if one is needed, then pauses the job and releases its
// workers.
func (jc *controller) drain(now time.Duration, j *Job, h holderSummary) []Command {
	end := func(reason string) []Command {
		return []Command{{End: &End{Job: j.ID, State: JobPaused, Reason: reason}}}
	}
	saved := j.checkpointUpdate()
	switch {
	case !h.any && saved > 0:
		return end(fmt.Sprintf("no worker has its training state; it will resume from update %d", saved))
	case !h.any:
		return end("it has made no progress yet")
	case h.newest <= saved && jc.isStopped(h):
		return end(fmt.Sprintf("it will resume from update %d", saved))
	}
	return jc.proposeSaveView(now, j, j.ID+" is draining: saving a checkpoint")
}

// saveBeforeLeaving saves the training state before the last workers that have it leave.
func (jc *controller) saveBeforeLeaving(now time.Duration, j *Job) []Command {
	return jc.proposeSaveView(now, j, "all workers with the training state are leaving: saving a checkpoint first")
}

// proposeSaveView proposes a save view of the workers that have the training state, unless the
// current view is an intact one.
func (jc *controller) proposeSaveView(now time.Duration, j *Job, reason string) []Command {
	savers, isHandover := jc.chooseSavers()
	isSaving := jc.view.Save && jc.hasMembers() && !jc.hasLostMembers() && !isHandover
	if isSaving && !jc.isViewBroken(now) && !jc.hasNewerStateOutside() {
		return nil
	}
	jc.candidates = savers
	v := jc.buildView(j, jc.candidates, false)
	v.Save = true
	v.Reason = reason
	return jc.proposeView(v)
}

// hasNewerStateOutside reports whether a worker outside the view has a newer state than all
// members. That happens if it reported the state only after the view was created.
func (jc *controller) hasNewerStateOutside() bool {
	inside := uint64(0)
	outside := uint64(0)
	for i := range jc.candidates {
		switch c := &jc.candidates[i]; {
		case c.hasState && c.isMember:
			inside = max(inside, c.update)
		case c.canSave():
			outside = max(outside, c.update)
		}
	}
	return outside > inside
}

// isSaveStalled reports whether the save has timed out for all leaving workers that have the
// training state.
func (jc *controller) isSaveStalled(now time.Duration) bool {
	for i := range jc.candidates {
		c := &jc.candidates[i]
		if c.hasState && c.peer.preempted && !jc.saveAbandoned {
			return false
		}
		// Give up shortly before the worker's own Drain timeout expires.
		due := c.peer.leavingAt + jc.config.Timeouts.Drain - 2*jc.config.Timeouts.FailAfter
		if c.peer.status.Leaving && c.hasState && now < due {
			jc.scheduleWakeup(due)
			return false
		}
	}
	return true
}

// hasLostMembers reports whether a member of the current view is no longer a candidate.
func (jc *controller) hasLostMembers() bool {
	n := 0
	for i := range jc.candidates {
		if jc.candidates[i].isMember {
			n++
		}
	}
	return n != len(jc.view.Members)
}

// checkpointAndRequeue returns the next commands that save a job that cannot continue with its
// workers and return it to the queue. purpose names what it makes way for: the preempting job's ID,
// an upgrade or the next job. reason is the text of the save view.
func (jc *controller) checkpointAndRequeue(now time.Duration, j *Job, h holderSummary, purpose, reason string) []Command {
	saved := j.checkpointUpdate()
	isSaved := h.newest <= saved && jc.isStopped(h)
	if h.any && !isSaved {
		return jc.proposeSaveView(now, j, reason)
	}
	if !h.any && j.Update > saved && !jc.saveAbandoned { // a worker with the state may still be reconnecting after a leader change
		if jc.stateLostAt == 0 {
			jc.stateLostAt = now
		}
		if due := jc.stateLostAt + jc.config.Timeouts.StateWait; now < due {
			jc.scheduleWakeup(due)
			return nil
		}
	}

	jc.stateLostAt = 0
	end := &End{Job: j.ID, State: JobPaused, Reason: fmt.Sprintf("it will resume from update %d", saved)}
	out := []Command{{ControlJob: &ControlJob{Job: j.ID, Action: Drain, By: purpose}}, {End: end}}
	if j.State == JobRunning {
		end.RequeueFor = purpose
		end.Reason = fmt.Sprintf("saved for %s; %s", purpose, end.Reason)
		out = append(out, Command{ControlJob: &ControlJob{Job: j.ID, Action: Resume, By: purpose}})
	}
	return out
}
