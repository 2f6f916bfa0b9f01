package sim

import (
	"slices"

	"mp/coordinator/membership"
)

// sum is the data that a ring all-reduces.
type sum struct {
	gradients    uint64
	images       uint64
	fingerprints uint64 // sum of the hashes of the images' indices, for the ledger
}

// ring is the all-reduce group of one view.
type ring struct {
	job     *expectedRun
	view    uint64
	size    int
	ids     []uint64 // by rank
	joined  []int16  // the members that have joined, by slot: their index in world.workers
	formed  bool
	closed  bool
	suspect uint64 // the worker that is blamed for closing it
	arrived int    // members that have entered the current all-reduce
	sum     sum

	fresh   bool          // no member had the training state
	initial trainingState // the state that the view starts from
}

// isWorking reports whether the ring, which may be nil, has formed and has not been closed.
func (g *ring) isWorking() bool { return g != nil && g.formed && !g.closed }

// joinRing adds the worker to the ring of its view. The ring forms when the last member joins.
func (w *world) joinRing(wk *worker) {
	v := &wk.view
	g := w.rings[v.Number]
	if g == nil {
		g = &ring{job: wk.expected, view: v.Number, size: len(v.Members)}
		for i := range v.Members {
			g.ids = append(g.ids, v.Members[i].Worker)
		}
		w.rings[v.Number] = g
	}
	wk.ring = g
	wk.taskGeneration++
	if g.closed {
		w.schedule(w.rng.millisBetween(1, 20), event{kind: eventRingBroken, slot: wk.slot, arg: g.view})
		return
	}

	g.joined = append(g.joined, wk.slot)
	if len(g.joined) < g.size {
		for _, id := range g.ids { // connecting to a dead process fails quickly
			if !w.isAlive(id) {
				w.schedule(w.rng.millisBetween(5, 40), event{kind: eventRingBroken, slot: wk.slot, arg: g.view})
				break
			}
		}
		w.schedule(int64(w.config.FailAfter), event{kind: eventRingBroken, slot: wk.slot, arg: g.view})
		return
	}

	// The members exchange their positions, and start from the newest valid state.
	found := false
	for _, slot := range g.joined {
		if m := w.workers[slot]; m.hasState && m.state.update >= v.Committed && m.state.update >= v.CheckpointUpdate {
			if !found || m.state.update > g.initial.update {
				found = true
				g.initial = m.state
			}
		}
	}
	if !found {
		g.fresh = true
		if v.CheckpointUpdate > 0 {
			g.initial = wk.expected.checkpoints[v.CheckpointUpdate]
		}
	}

	g.formed = true
	for _, slot := range g.joined {
		m := w.workers[slot]
		w.schedule(w.rng.millisBetween(1, 6), event{kind: eventRingFormed, slot: slot, token: m.taskGeneration})
	}
}

// isAlive reports whether the process of the worker with the given ID exists, even if it is
// stopped.
func (w *world) isAlive(id uint64) bool {
	for _, wk := range w.workers {
		if wk.id == id && wk.alive {
			return true
		}
	}
	return false
}

// onRingFormed starts a member's work in a new ring, after loading or copying the training state if it lacks it.
func (w *world) onRingFormed(wk *worker) {
	g := wk.ring
	if g == nil || g.closed {
		return
	}
	wk.nextUpdate = g.initial.update
	if g.fresh {
		wk.hasState = false
		wk.copying = false
		wk.transfer++
		w.schedule(w.rng.millisBetween(10, 80), event{kind: eventStateLoaded, slot: wk.slot, token: wk.taskGeneration})
		return
	}
	if !wk.hasState || wk.state.update != wk.nextUpdate {
		wk.phase = membership.Copying
		// A transfer from an earlier view continues if the worker has missed no update since.
		if !wk.copying || wk.snapshot.update+uint64(len(wk.buffered)) != wk.nextUpdate {
			w.startTransfer(wk)
		}
	}
	w.startStep(wk)
}

// startTransfer starts copying the training state to a member of a ring.
func (w *world) startTransfer(wk *worker) {
	wk.hasState = false
	wk.copying = true
	wk.snapshot = wk.ring.initial
	wk.buffered = wk.buffered[:0]
	wk.transfer++
	if w.config.mutation == earlyClaim { // a deliberate bug that the checks must detect
		wk.hasState = true
		wk.state = trainingState{update: wk.nextUpdate}
	}
	w.schedule(w.rng.millisBetween(30, 400), event{kind: eventStateCopied, slot: wk.slot, token: wk.transfer})
}

// onStateLoaded starts training once a member has loaded the initial weights or the checkpoint, in
// a view in which no member had the training state.
func (w *world) onStateLoaded(wk *worker) {
	if wk.ring == nil || wk.ring.closed {
		return
	}
	wk.hasState = true
	wk.state = wk.ring.initial
	wk.progress++
	w.sendStatus(wk)
	w.startStep(wk)
}

// onStateCopied completes a state transfer, and applies the updates that the worker has received
// meanwhile.
func (w *world) onStateCopied(wk *worker) {
	if !wk.copying {
		return
	}
	if wk.ring == nil || wk.phase == membership.Forming { // between views: the next one decides whether the copy is still valid
		w.schedule(20*ms, event{kind: eventStateCopied, slot: wk.slot, token: wk.transfer})
		return
	}
	wk.copying = false
	wk.hasState = true
	wk.state = wk.snapshot
	for _, s := range wk.buffered {
		w.applySum(wk, s)
	}
	wk.buffered = wk.buffered[:0]
	wk.progress++
	w.sendStatus(wk)
	hasWork := len(wk.shards) > 0 || wk.view.Save || wk.nextUpdate == wk.expected.lastUpdate()
	if hasWork && !wk.ring.closed {
		w.startStep(wk)
	}
}

// enterAllReduce adds a worker's gradients to the ring's sum. When the last member has entered, all
// receive the result.
func (w *world) enterAllReduce(wk *worker, g *ring) {
	if g == nil || g.closed {
		return
	}
	if wk.hasState && wk.state.update != wk.nextUpdate {
		w.failf("worker %d has the state after update %d and is about to do update %d", wk.id, wk.state.update, wk.nextUpdate)
	}
	for _, s := range wk.shards {
		from, to := wk.expected.imageRange(wk.nextUpdate, int(s))
		g.sum.gradients += wk.expected.gradient(wk.nextUpdate, int(s))
		g.sum.images += uint64(to - from)
		g.sum.fingerprints += wk.expected.prefixSums[to] - wk.expected.prefixSums[from]
	}
	g.arrived++
	if g.arrived < g.size {
		return
	}
	for _, slot := range g.joined {
		if w.workers[slot].ring != g {
			return // its host lost power after it entered; the ring hangs until that is detected
		}
	}

	w.result.Steps++
	if g.view < g.job.lastSteppedView {
		w.checkStaleStep(g)
	}
	g.job.lastSteppedView = max(g.job.lastSteppedView, g.view)
	w.stopRecoveryTimer(g)
	for _, slot := range g.joined {
		m := w.workers[slot]
		w.schedule(w.rng.millisBetween(0, 5)+w.linkTime(g),
			event{kind: eventReduced, slot: slot, token: m.taskGeneration, arg: w.storeMessage(message{sum: g.sum})})
	}
	g.arrived = 0
	g.sum = sum{}
}

// linkTime returns the time that a slow link adds to each step of a ring. It applies if the ring
// has members both on and off slowHost; each host has two workers.
func (w *world) linkTime(g *ring) int64 {
	if g == nil || !g.formed {
		return 0
	}
	far := func(slot int16) bool { return slot/2 == w.slowHost }
	if slices.ContainsFunc(g.joined, far) && slices.ContainsFunc(g.joined, func(slot int16) bool { return !far(slot) }) {
		return 80 * ms
	}
	return 0
}

// checkStaleStep checks a step of an older view after a newer view has completed one. That is
// allowed only for workers that were presumed dead and are not in the newer view: two rings must
// never share a worker.
func (w *world) checkStaleStep(g *ring) {
	w.result.StaleSteps++
	newer := w.rings[g.job.lastSteppedView]
	for _, slot := range g.joined {
		for _, other := range newer.joined {
			if slot == other && w.workers[slot].ring != newer && !newer.closed {
				w.failf("view %d completes a step after view %d did, and they share worker %d",
					g.view, g.job.lastSteppedView, w.workers[slot].id)
			}
		}
	}
}

// onReduced applies or buffers the all-reduce's result, which is message x, and starts the next
// step.
func (w *world) onReduced(wk *worker, x uint64) {
	m := w.takeMessage(x)
	if wk.ring == nil {
		return
	}
	if wk.ring.closed && w.rng.chance(50) {
		return // the ring broke before the worker had the complete result
	}
	switch {
	case wk.hasState:
		w.applySum(wk, m.sum)
	case wk.copying:
		wk.buffered = append(wk.buffered, m.sum)
	}
	wk.nextUpdate++
	wk.progress++
	if wk.hasState && wk.state.update%16 == 0 && wk.rank() == 0 {
		w.startUpload(wk)
	}
	if !wk.ring.closed {
		w.startStep(wk)
	}
}

// leaveRing closes the worker's ring, which its neighbours detect immediately.
func (w *world) leaveRing(wk *worker) {
	g := wk.ring
	if g == nil {
		return
	}
	wk.taskGeneration++
	wk.ring = nil
	w.closeRing(g, wk.id)
}

// closeRing breaks a ring, blaming suspect, and notifies its members after a short delay.
func (w *world) closeRing(g *ring, suspect uint64) {
	if g.closed {
		return
	}
	g.closed = true
	g.suspect = suspect
	for _, slot := range g.joined {
		w.schedule(w.rng.millisBetween(1, 5), event{kind: eventRingBroken, slot: slot, arg: g.view})
	}
}

// scheduleRingTimeout lets the members of a ring detect a silent neighbour after the failure
// timeout.
func (w *world) scheduleRingTimeout(g *ring) {
	for _, slot := range g.joined {
		w.schedule(int64(w.config.FailAfter)+w.rng.millisBetween(0, 50), event{kind: eventRingBroken, slot: slot, arg: g.view})
	}
}

// onRingBroken makes a worker leave its ring and report a fault, unless the ring has recovered.
func (w *world) onRingBroken(wk *worker, view uint64) {
	g := w.rings[view]
	if g == nil || wk.ring != g || !wk.alive {
		return
	}
	suspect := g.suspect
	if !g.closed {
		if g.formed || suspect == 0 {
			for _, id := range g.ids {
				if m := w.liveWorker(id); m == nil || m.stopped {
					suspect = id
				}
			}
		}
		if g.formed && suspect == 0 {
			return // the stopped member has resumed
		}
	}

	wk.taskGeneration++
	wk.ring = nil
	wk.fault = &membership.Fault{View: g.view, Suspect: suspect, Kind: "connection", Text: "connection reset"}
	if suspect == wk.id {
		wk.fault.Suspect = 0
	}
	w.closeRing(g, suspect)
	w.sendStatus(wk)
}

// liveWorker returns the worker with the given ID if its process exists, or nil.
func (w *world) liveWorker(id uint64) *worker {
	for _, wk := range w.workers {
		if wk.id == id && wk.alive {
			return wk
		}
	}
	return nil
}
