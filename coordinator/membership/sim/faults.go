package sim

import (
	"time"

	"mp/coordinator/membership"
)

// nextFault injects a random fault and schedules the next one. After the last, it records the time
// and adds the workers that the jobs need to finish.
func (w *world) nextFault() {
	if w.allJobsEnded() {
		w.faultsLeft = 0
	}
	if w.faultsLeft == 0 {
		w.faultsEndedAt = w.now
		w.ensureMinWorkers()
		return
	}
	w.faultsLeft--
	kind := FaultKind(w.rng.intN(int(FaultKinds)))
	if kind == StuckWorker && w.rng.chance(80) { // kept rare, because it takes long to detect
		kind = Kill
	}
	w.result.Faults[kind]++
	followsClosely := w.lastFaultAt != 0 && w.now-w.lastFaultAt < 1000*ms
	w.faultsOverlap = w.faultAt != 0 || followsClosely || w.impaired > 0
	w.lastFaultAt = w.now
	w.injectFault(kind)
	wait := w.rng.millisBetween(50, 1500)
	if w.rng.chance(15) {
		wait = w.rng.millisBetween(0, 30) // during the recovery from this one
	}
	w.schedule(wait, event{kind: eventFault})
}

// allJobsEnded reports whether every job has been submitted and has ended, except for one whose
// dataset is unobtainable by design.
func (w *world) allJobsEnded() bool {
	if len(w.state.Jobs) < len(w.jobs) {
		return false
	}
	for _, j := range w.state.Jobs {
		if !j.State.Ended() && w.expectedRunOf(j.ID).dataset != unobtainable {
			return false
		}
	}
	return true
}

// ensureMinWorkers adds workers until there are enough for any job.
func (w *world) ensureMinWorkers() {
	for len(w.workers) < 2 {
		w.addWorker()
	}
}

// randomRunningWorker returns a random worker that is alive and not stopped, or nil.
func (w *world) randomRunningWorker() *worker {
	n := len(w.workers)
	first := w.rng.intN(n)
	for i := range n {
		if wk := w.workers[(first+i)%n]; wk.alive && !wk.stopped {
			return wk
		}
	}
	return nil
}

// startRecoveryTimer starts timing the recovery from a fault of a worker in a working ring, unless
// one is being timed already.
func (w *world) startRecoveryTimer(wk *worker, kind FaultKind) {
	if wk.ring.isWorking() && wk.ring.size > 1 && w.faultAt == 0 {
		w.faultAt = w.now
		w.faultKind = kind
		w.faultView = wk.ring.view
		w.faultJob = wk.expected
	}
}

// stopRecoveryTimer records the recovery time if the ring g, which has just completed a step,
// replaces the failed ring.
func (w *world) stopRecoveryTimer(g *ring) {
	if w.faultAt != 0 && g.job == w.faultJob && g.view > w.faultView {
		w.result.Recoveries = append(w.result.Recoveries, Recovery{w.faultKind, time.Duration(w.now - w.faultAt), !w.faultsOverlap})
		w.faultAt = 0
	}
}

// kill ends a worker's process, if it is alive, and schedules its restart. With reset, the leader and
// the ring see its TCP connections reset; otherwise, as after a power loss, they must time out.
func (w *world) kill(wk *worker, kind FaultKind, reset bool) {
	if wk == nil || !wk.alive {
		return
	}
	w.startRecoveryTimer(wk, kind)
	w.exitProcess(wk, reset)
	minDelay := int64(50)
	if !reset {
		minDelay = 1000
	}
	w.schedule(w.rng.millisBetween(minDelay, 3000), event{kind: eventRestart, slot: wk.slot, token: wk.incarnation})
}

// scheduleHeal ends a worker's impairment (being stopped, stuck or slow) after a random time
// between low and high milliseconds.
func (w *world) scheduleHeal(wk *worker, low, high int64) {
	wk.impairment++
	w.impaired++
	w.schedule(w.rng.millisBetween(low, high), event{kind: eventHeal, slot: wk.slot, token: wk.impairment})
}

// injectFault applies a fault to a random running worker, the leader or the network, and schedules
// its end.
func (w *world) injectFault(kind FaultKind) {
	wk := w.randomRunningWorker()
	if wk == nil {
		return
	}
	healthy := !wk.stopped && !wk.stuck && wk.slowdown == 1
	switch kind {
	case Kill:
		w.kill(wk, kind, true)
	case PowerOff:
		w.kill(wk, kind, false)
	case Stop:
		if healthy {
			wk.stopped = true
			w.scheduleHeal(wk, 100, 3000)
			if wk.ring != nil {
				w.scheduleRingTimeout(wk.ring)
			}
		}
	case SessionBreak:
		if wk.conn != 0 {
			w.schedule(w.networkDelay(), event{kind: eventReset, slot: wk.slot, arg: wk.conn})
			w.onConnectionLost(wk, wk.conn)
		}
	case RingBreak:
		if g := wk.ring; g.isWorking() {
			w.startRecoveryTimer(wk, kind)
			w.closeRing(g, g.ids[w.rng.intN(len(g.ids))])
		}
	case LeaderCrash:
		w.crashLeader()
	case LeaderFreeze:
		if r := w.leader; r != nil {
			r.frozenUntil = w.now + w.rng.millisBetween(50, 2500)
		}
	case SlowDisk:
		w.slowDiskUntil = w.now + w.rng.millisBetween(200, 2000)
	case CutOff: // a partition from the leader
		wk.cutOffUntil = w.now + w.rng.millisBetween(100, 3000)
		if wk.cutOffUntil-w.now > int64(w.config.FailAfter) {
			w.schedule(int64(w.config.FailAfter), event{kind: eventConnectionLost, slot: wk.slot, arg: wk.conn})
		}
	case Loss: // some of the worker's messages are lost
		wk.lossyUntil = w.now + w.rng.millisBetween(100, 1500)
	case Disorder: // messages are delayed, duplicated and reordered
		w.disorderUntil = w.now + w.rng.millisBetween(200, 2000)
	case SlowWorker:
		if healthy {
			wk.slowdown = 2 + int64(w.rng.intN(20))
			w.scheduleHeal(wk, 300, 4000)
		}
	case StuckWorker:
		if healthy && wk.phase == membership.Computing {
			wk.stuck = true
			wk.taskGeneration++ // cancels its pending computation
			if w.rng.chance(50) {
				w.scheduleHeal(wk, 1000, 25000)
			} else { // until it is removed
				w.scheduleHeal(wk, 100000, 100000)
			}
		}
	case DrainWorker:
		wk.leaving = true
		w.sendStatus(wk)
	case NewWorker:
		if len(w.workers) < 8 {
			w.addWorker()
		}
	case KillMany:
		for range 2 {
			w.kill(w.randomRunningWorker(), kind, true)
		}
	case KillAll:
		for _, wk := range w.workers {
			w.kill(wk, kind, true)
		}
	case KillWithLeader:
		w.kill(wk, kind, w.rng.chance(50))
		w.crashLeader()
	case ControlJob:
		w.pauseOrDrainJob()
	}
}

// heal ends a worker's impairment: it is no longer stopped, stuck or slow.
func (w *world) heal(wk *worker) {
	if !wk.stopped && !wk.stuck && wk.slowdown == 1 {
		return
	}
	w.impaired--
	wk.slowdown = 1
	if wk.stuck {
		wk.stuck = false
		wk.taskGeneration++
		if wk.ring != nil && !wk.ring.closed && wk.phase == membership.Computing {
			w.startStep(wk)
		}
	}
	if wk.stopped {
		wk.stopped = false
		for _, e := range wk.deferred { // the events that arrived while it was stopped
			e.at = w.now + w.rng.millisBetween(0, 2)
			w.events.push(e)
		}
		wk.deferred = nil
	}
}

// pauseOrDrainJob pauses or drains a random job. checkLiveness resumes it.
func (w *world) pauseOrDrainJob() {
	if len(w.state.Jobs) == 0 {
		return
	}
	j := w.state.Jobs[w.rng.intN(len(w.state.Jobs))]
	action := membership.Pause
	if w.rng.chance(50) {
		action = membership.Drain
	}
	w.proposeAsClient(membership.Command{ControlJob: &membership.ControlJob{Job: j.ID, Action: action}})
}
