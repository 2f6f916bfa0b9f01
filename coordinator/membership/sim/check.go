package sim

import (
	"bytes"
	"encoding/json"
	"slices"

	"mp/coordinator/membership"
)

// Liveness bounds: the longest time without progress after the last fault.
const (
	maxStall        = 12_000 * ms
	maxStallIfStuck = 30_000 * ms // if a worker was stuck, which takes 20 s to detect
)

// checkLiveness runs every second. It ends the simulation once all jobs have ended and all faults
// are injected. Until then it resumes paused jobs, and verifies that no job is starved of workers
// and that the cluster makes progress after the last fault.
func (w *world) checkLiveness() {
	if w.allJobsEnded() && w.faultsLeft == 0 {
		w.done = true
		return
	}
	for _, j := range w.state.Jobs {
		if j.State != membership.JobPaused {
			continue
		}
		if w.faultsEndedAt != 0 || w.rng.chance(50) {
			w.proposeAsClient(membership.Command{ControlJob: &membership.ControlJob{Job: j.ID, Action: membership.Resume}})
		}
	}
	w.checkStarvation()

	limit := int64(maxStall)
	if w.result.Faults[StuckWorker] > 0 {
		limit = maxStallIfStuck
	}
	if w.isOnlyMemberStuck() {
		w.lastProgress = w.now // no other worker could continue the job
	}
	if stalled := w.now - max(w.lastProgress, w.faultsEndedAt); w.faultsEndedAt != 0 && stalled > limit {
		v := &w.state.View
		w.failf("no progress for %d s after the last fault: view %d has %d members (%s)",
			stalled/1_000_000_000, v.Number, len(v.Members), v.Reason)
	}
	w.schedule(1000*ms, event{kind: eventCheck})
}

// hasSession reports whether the worker is alive and has a session with the leader.
func (w *world) hasSession(wk *worker) bool {
	if !wk.alive || wk.conn == 0 {
		return false
	}
	return w.leader != nil && w.leader.byConn[wk.conn] != nil
}

// isOnlyMemberStuck reports whether the only member of some view is stuck.
func (w *world) isOnlyMemberStuck() bool {
	return slices.ContainsFunc(w.workers, func(wk *worker) bool {
		v := w.state.ViewWith(wk.id)
		return wk.stuck && v != nil && len(v.Members) == 1
	})
}

// checkRollBacks verifies that the leader does not roll back past a state that a reachable worker has had time to report.
func (w *world) checkRollBacks(commands []membership.Command) {
	for _, c := range commands {
		r := c.RollBack
		if r == nil || w.now < w.disorderUntil { // until then, an injected fault delays and reorders messages
			continue
		}
		for _, wk := range w.workers {
			s := w.leader.byConn[wk.conn]
			// A stopped worker is suspended, and a leaving one has asked to be drained.
			active := wk.alive && !wk.stopped && !wk.leaving
			hasNewerState := wk.hasState && wk.job == r.Job && wk.state.update > r.Update
			connected := s != nil && s.worker == wk.id && wk.welcomedAt != 0
			// Allow 400 ms from then, and from the end of any partition, message loss or suspension
			// of the leader.
			hasReported := connected && w.now > max(wk.welcomedAt, wk.cutOffUntil, wk.lossyUntil, w.leader.frozenUntil)+400*ms
			if active && hasNewerState && hasReported {
				w.failf("%s rolls back to update %d although worker %d has update %d", r.Job, r.Update, wk.id, wk.state.update)
			}
		}
	}
}

// afterApply checks the invariants that an applied command could break, and updates the
// simulation's statistics.
func (w *world) afterApply(c *membership.Command, r *membership.Result) {
	if r.Err != nil {
		return
	}
	s := w.state
	switch {
	case c.SetView != nil:
		w.result.Views++
		if len(s.View.Members) == 0 {
			return
		}
		w.checkView(&s.View)
	case c.Progress != nil:
		w.lastProgress = w.now
		w.checkProgress(c.Progress)
	case c.Note != nil && c.Note.Topic == membership.TopicStandby:
		w.result.Standbys++
	case c.RollBack != nil:
		w.result.RollBacks++
		if w.lastFaultAt == 0 && !w.flakySessions { // flakySessions: sessions break periodically
			w.failf("%s rolls back without any fault", c.RollBack.Job)
		}
		w.lastProgress = w.now
	case c.Join != nil:
		w.lastJoin = w.now
		for i, a := range s.Workers {
			for _, b := range s.Workers[:i] {
				if a.Hello.Machine == b.Hello.Machine && a.Hello.Device == b.Hello.Device {
					w.failf("workers %d and %d have the same device", a.ID, b.ID)
				}
			}
		}
	case c.Start != nil, c.End != nil, c.ControlJob != nil:
		w.lastProgress = w.now
	}
	if len(s.Workers) > len(w.workers) || len(s.Events) > 10_000 || len(s.Quarantines) > len(w.workers) {
		w.failf("the state has %d workers for %d devices, %d events, %d quarantines",
			len(s.Workers), len(w.workers), len(s.Events), len(s.Quarantines))
	}
}

// checkView verifies that a new view respects its job's limits, shares no worker with another view,
// and assigns every shard once. A view that only saves a checkpoint (Save) is exempt from the
// limits.
func (w *world) checkView(v *membership.View) {
	s := w.state
	if j := s.Job(v.Job); len(v.Members) < int(j.MinWorkers) && !v.Save {
		w.failf("view %d has %d workers, and %s needs %d", v.Number, len(v.Members), j.ID, j.MinWorkers)
	}
	run := w.expectedRunOf(v.Job)
	training := 0
	if run.MaxWorkers != 0 && len(v.Members) > int(run.MaxWorkers) && !v.Save {
		w.failf("view %d has %d workers, and %s allows %d", v.Number, len(v.Members), v.Job, run.MaxWorkers)
	}

	for other := range s.Views() {
		training += min(1, len(other.Members))
		for _, m := range other.Members {
			inBoth := slices.ContainsFunc(v.Members, func(o membership.Member) bool { return o.Worker == m.Worker })
			overlaps := other.Job == v.Job || inBoth
			if other != v && overlaps {
				w.failf("views %d and %d share a job or worker %d", other.Number, v.Number, m.Worker)
			}
		}
	}
	w.result.Concurrent = max(w.result.Concurrent, training)

	assigned := uint64(0) // bit set of shards
	for _, m := range v.Members {
		if s.Worker(m.Worker) == nil {
			w.failf("view %d has worker %d, which is not in the cluster", v.Number, m.Worker)
		}
		for _, shard := range m.Shards {
			if assigned>>shard&1 != 0 {
				w.failf("view %d assigns shard %d twice", v.Number, shard)
			}
			assigned |= 1 << shard
		}
	}
	if assigned != 1<<run.shards-1 {
		w.failf("view %d leaves some of %d shards unassigned: %b", v.Number, run.shards, assigned)
	}
}

// checkProgress verifies that a committed update is one that no single failure can undo.
func (w *world) checkProgress(p *membership.Progress) {
	j := w.state.Job(p.Job)
	if run := w.expectedRunOf(j.ID); j.Update > run.maxUpdate {
		w.failf("update %d of %s is committed, but no worker is past update %d", j.Update, j.ID, run.maxUpdate)
	}
	if v := w.state.LatestView(j.ID); p.View != v.Number {
		w.failf("view %d commits progress while view %d is current", p.View, v.Number)
	}
	for _, wk := range w.workers {
		ownsShards := wk.view.Number == p.View && len(wk.shards) > 0
		isBehind := wk.hasState && wk.state.update < j.Update
		if ownsShards && isBehind && w.hasSession(wk) {
			w.failf("update %d of %s is committed, but worker %d, which has shards, is at update %d", j.Update, j.ID, wk.id, wk.state.update)
		}
	}
	w.checkLedger(j)
}

// checkLedger verifies that no sample of a job is missing or repeated in the epochs that the ledger
// has not verified yet.
func (w *world) checkLedger(j *membership.Job) {
	if len(j.JobLedger.Unverified) == 0 {
		return
	}
	for _, l := range j.Ledger() {
		// An earlier epoch may have a gap if it ended before it was committed. Workers report it again when the job ends.
		isCurrent := uint64(l.Epoch) == (max(j.Update, 1)-1)/uint64(w.expectedRunOf(j.ID).steps)
		hasGap := isCurrent && l.Images != 0 && l.Missing != 0
		if l.Repeated != 0 || hasGap {
			w.failf("epoch %d of %s at update %d: %d of %d images, %d missing, %d repeated (%+v)",
				l.Epoch, j.ID, j.Update, l.Images, l.ExpectedImages, l.Missing, l.Repeated, j.JobLedger)
			return
		}
	}
}

// checkFinalState verifies that all jobs are done, and that their ledgers have verified every
// epoch. If the option Config.Replay is set, it also checks that applying the recorded raft log to
// a second State, through a snapshot, gives the same state.
func (w *world) checkFinalState() {
	for _, j := range w.state.Jobs {
		if w.expectedRunOf(j.ID).dataset == unobtainable && j.Started == 0 { // by design, no worker can get this job's dataset
			continue
		}
		if j.State != membership.JobDone {
			w.failf("%s is %s at the end: %s", j.ID, j.State, j.Reason)
			return
		}
		// The ledger has verified epochs [First, Verified). First is nonzero only for a job that resumes
		// another run, which no simulated job does.
		if j.Update != j.Updates() || j.JobLedger.Verified != j.Plan.Epochs || j.JobLedger.First != 0 {
			w.failf("%s is done at update %d of %d with epochs %d to %d of %d verified: %+v",
				j.ID, j.Update, j.Updates(), j.JobLedger.First, j.JobLedger.Verified, j.Plan.Epochs, j.JobLedger.Unverified)
			return
		}
	}
	if !w.config.Replay {
		return
	}

	replica := membership.New()
	for i, e := range w.log {
		text, err := json.Marshal(e.command)
		if err != nil {
			w.failf("encode entry %d: %v", e.index, err)
			return
		}
		var c membership.Command
		if err := json.Unmarshal(text, &c); err != nil {
			w.failf("decode entry %d: %v", e.index, err)
			return
		}
		replica.Apply(e.index, c)
		if i == len(w.log)/2 { // continue from a snapshot
			text, err := json.Marshal(replica)
			replica = membership.New()
			if err != nil || json.Unmarshal(text, replica) != nil {
				w.failf("snapshot after entry %d: %v", e.index, err)
				return
			}
		}
	}
	a, err := json.Marshal(w.state)
	if b, err2 := json.Marshal(replica); err != nil || err2 != nil || !bytes.Equal(a, b) {
		w.failf("two replicas differ after %d entries: %v %v", len(w.log), err, err2)
	}
}
