package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"mp/internal/machineid"
	"mp/internal/quantity"
)

// proposeTrainingView decides the members and shards of a running job, and returns nil if the
// current view stays. A job with too few workers gets a view without members, and is eventually
// requeued if it blocks another job. fresh is true if no remaining worker has the training state,
// so that all members load it from the same checkpoint.
func (jc *controller) proposeTrainingView(now time.Duration, s *State, j *Job, fresh bool) []Command {
	t := jc.config.Timeouts
	minWorkers := jc.minWorkers(j)
	departure := jc.describeDeparture(j)
	jc.candidates = slices.DeleteFunc(jc.candidates, func(c candidate) bool { return c.leaving })
	wanted := minWorkers + jc.countSetAside() // these stay only until their replacements have the state
	jc.excludeStandby(now, wanted)
	jc.trackUsableWorkers(now, s, j)
	jc.limitCandidates(s, j, wanted)

	if n := len(jc.candidates); n < minWorkers {
		if n+jc.pending >= minWorkers && jc.view.Job == "" {
			return nil // the workers of its first view are still being moved
		}
		reason := shortageText(n, minWorkers)
		jc.belowMinSince = cmp.Or(jc.belowMinSince, max(now, 1))
		if jc.blocksOtherJob && now > jc.belowMinSince+t.Window {
			reason = "saving " + j.ID + " so that the next job can run: " + reason
			return jc.checkpointAndRequeue(now, j, jc.summarizeHolders(), requeueForNextJob, reason)
		}
		if n == 0 {
			reason = "no workers are left"
		}
		if departure != "" {
			reason = departure + "; " + reason
		}
		return jc.proposeIdleView(j, WaitWorkers, reason, "start a worker with `mp worker`")
	}

	jc.belowMinSince = 0
	hadMembers := jc.hasMembers()
	if fresh && !hadMembers && jc.shouldWaitForJoins(now, j) {
		return nil
	}

	// A view is broken if a ring fault calls for its replacement.
	broken := jc.isViewBroken(now)
	isIntact := hadMembers && !broken && !jc.hasLostMembers()
	if out, handled := jc.reshard(now, s, j, isIntact); handled {
		return out
	}
	isTraining := hadMembers && !jc.view.Save
	mustReplace := !isTraining || broken || jc.hasLostMembers()

	joiners := 0
	caughtUp := 0 // members that have received the training state and have no shards yet
	for i := range jc.candidates {
		c := &jc.candidates[i]
		if !c.isMember {
			joiners++
			continue
		}
		awaitsShards := len(c.peer.member.Shards) == 0 && c.peer.shardlessSince == 0
		if awaitsShards && c.hasState && !fresh {
			caughtUp++
		}
	}
	if !mustReplace && joiners+caughtUp > 0 { // optional changes are rate-limited
		if due := jc.viewAt + t.JoinEvery; now < due {
			jc.scheduleWakeup(due)
			joiners = 0
			caughtUp = 0
		}
	}

	if mustReplace || joiners > 0 {
		next := jc.buildView(j, jc.candidates, fresh)
		jc.review.since = 0
		isRetry := broken && !jc.hasLostMembers()
		next.Reason, next.Advice = jc.explainView(s, j, hadMembers, isRetry, departure)
		if isRetry {
			jc.retries++
			if jc.faultAt == 0 {
				jc.faultAt = max(jc.fault.at, 1)
			}
		}
		return jc.proposeView(next)
	}
	if out := jc.reviewStandby(now, j, wanted); out != nil {
		return out
	}
	return jc.rebalanceShards(now, j, fresh, caughtUp)
}

// describeDeparture describes the members that leave the view, or returns "".
func (jc *controller) describeDeparture(j *Job) string {
	var moving []string
	for _, c := range jc.candidates {
		if !c.isMember {
			continue
		}
		switch p := c.peer; {
		case p.preempted && jc.preemptedBy != "":
			moving = append(moving, c.worker.shortName())
		case p.preempted && len(p.attackNeeds) > 0: // it is lent to an attack job
			return p.attackNeeds[0].Job + " borrows " + c.worker.shortName()
		case p.preempted && p.lostDataset(j) && p.preparedFor(j).Delay == Declined:
			return c.worker.displayName() + " declines the job"
		case p.preempted && p.lostDataset(j):
			return c.worker.displayName() + " has to get the dataset again"
		case p.preempted && p == jc.dataWait.replaced:
			return c.worker.displayName() + " is replaced, because it waits for its data"
		case c.leaving && p.isSetAside():
			return p.describeSetAside()
		case c.leaving:
			return c.worker.displayName() + " is leaving"
		}
	}
	if moving == nil {
		return ""
	}
	return jc.preemptedBy + " takes " + formatList(moving)
}

// limitCandidates drops the non-members that are quarantined or exceed the size of a view. It keeps
// those that are needed to reach minWorkers, and one with the training state if no other has it.
func (jc *controller) limitCandidates(s *State, j *Job, minWorkers int) {
	limit := int(j.Plan.Shards) + max(1, int(j.Plan.Shards)/8) // the extra members are hot spares, without shards
	limit = min(limit, int(cmp.Or(j.MaxWorkers, maxWorkers)))
	if len(s.Quarantines) == 0 && len(jc.candidates) <= limit {
		return
	}
	// Members come first, then healthy workers, then those with the fewest quarantines.
	slices.SortStableFunc(jc.candidates, func(x, y candidate) int {
		if x.isMember != y.isMember {
			return boolToInt(y.isMember) - boolToInt(x.isMember)
		}
		return cmp.Compare(s.quarantineCount(x.worker), s.quarantineCount(y.worker))
	})

	n := 0
	keptHolder := false
	droppedHolder := -1
	for i := range jc.candidates {
		c := jc.candidates[i]
		hasRoom := n < limit && s.quarantineCount(c.worker) == 0
		if c.isMember || n < minWorkers || hasRoom {
			jc.candidates[n], jc.candidates[i] = c, jc.candidates[n]
			n++
			keptHolder = keptHolder || c.hasState
		} else if c.hasState && droppedHolder < 0 {
			droppedHolder = i
		}
	}
	if !keptHolder && droppedHolder >= 0 {
		jc.candidates[n], jc.candidates[droppedHolder] = jc.candidates[droppedHolder], jc.candidates[n]
		n++
	}
	jc.candidates = jc.candidates[:n]
}

// shouldWaitForJoins reports whether a starting job should delay its first view because more
// workers are about to become ready.
func (jc *controller) shouldWaitForJoins(now time.Duration, j *Job) bool {
	if n := cmp.Or(int(j.MaxWorkers), jc.config.ExpectedWorkers); n > 0 && len(jc.candidates) >= n {
		return false
	}
	t := jc.config.Timeouts
	if jc.awaitingJoinsSince == 0 {
		jc.awaitingJoinsSince = max(now, 1)
	}
	// Settle is how long to wait after the last worker became ready.
	due := jc.lastReadyAt + t.Settle
	for _, p := range jc.peerList {
		loading := !p.hasStatus || p.status.Phase == Loading
		if p.connected && loading && !p.status.Leaving {
			due = now + t.Heartbeat
		}
	}
	if jc.pending > 0 {
		due = max(due, jc.awaitingJoinsSince+t.FailAfter)
	}
	latest := jc.awaitingJoinsSince + 4*t.FailAfter
	// Dismiss means that the workers are released once all jobs have ended, as in mp train. It has
	// started the expected workers, and a short job could end before they join.
	if jc.config.Dismiss && len(jc.peerList) < jc.config.ExpectedWorkers {
		due = latest
	}
	due = min(due, latest)
	jc.scheduleWakeup(due)
	return now < due
}

// explainView returns the reason of a training view, and advice for the user. isRetry is true if
// the ring failed although no member was lost. State.Apply replaces the reason if the previous view
// lost a worker.
func (jc *controller) explainView(s *State, j *Job, hadMembers, isRetry bool, departure string) (reason, advice string) {
	switch {
	case departure != "":
		return departure, ""
	case isRetry && jc.fault.fault.Kind == kindDisk:
		return jc.fault.fault.Text + "; retrying", ""
	case isRetry:
		report := jc.fault
		text := "the ring failed"
		if w := s.Worker(report.reporter); w != nil {
			text = w.displayName() + " reported a fault"
		}
		if w := s.Worker(report.fault.Suspect); w != nil && w.ID != report.reporter {
			text += " in " + w.displayName()
		}
		if report.fault.Kind != kindMemory {
			advice = "if this recurs, check the network between these hosts"
		}
		return fmt.Sprintf("%s %s: %s (%s); all workers are alive, retrying", text, j.describePosition(), report.fault.Text, report.fault.Kind), advice
	case !hadMembers && jc.view.Job != j.ID && j.Update == 0:
		return fmt.Sprintf("%s starts with %s", j.ID, quantity.Count(len(jc.candidates), "worker")) + jc.describeUnusedWorkers(), ""
	case !hadMembers:
		return fmt.Sprintf("%s resumes with %s", j.ID, quantity.Count(len(jc.candidates), "worker")), ""
	}

	var joiners []string
	action := " returned from standby"
	for i := range jc.candidates {
		if c := &jc.candidates[i]; !c.isMember {
			joiners = append(joiners, c.worker.displayName())
			if jc.standbys[c.worker.ID].count == 0 {
				action = " joined"
			}
		}
	}
	if len(joiners) > 0 {
		return formatList(joiners) + action, ""
	}
	return "recovered", ""
}

// buildView returns a view of the candidates, which it sorts by rank. Only those with the training
// state get shards, unless the view is fresh and all load the same state.
func (jc *controller) buildView(j *Job, candidates []candidate, fresh bool) *SetView {
	slices.SortStableFunc(candidates, func(x, y candidate) int { return cmp.Compare(x.worker.ID, y.worker.ID) })
	jc.sortInRingOrder(candidates, fresh)
	v := &SetView{Base: jc.view.Number, Job: j.ID, Members: make([]Member, len(candidates))}
	if jc.binding != j.Binding {
		v.Binding = jc.binding
	}

	assignees := make([]assignee, len(candidates))
	assigned := 0
	reassign := false
	for i := range candidates {
		c := &candidates[i]
		a := assignee{previous: c.shards(), eligible: fresh || c.hasState}
		assigned += len(a.previous)
		losesShards := len(a.previous) > 0 && !a.eligible
		awaitsShards := len(a.previous) == 0 && a.eligible && c.peer.shardlessSince == 0
		reassign = reassign || losesShards || awaitsShards
		assignees[i] = a
	}
	if reassign || assigned != int(j.Plan.Shards) {
		jc.estimateShardSeconds(candidates, assignees)
		assignShards(int(j.Plan.Shards), assignees)
	} else {
		for i := range assignees {
			assignees[i].assigned = assignees[i].previous
		}
	}

	for i := range candidates {
		v.Members[i] = Member{Worker: candidates[i].worker.ID, Shards: assignees[i].assigned, ValShards: assignees[i].assigned}
		jc.trackShardless(&candidates[i], assignees[i])
	}
	return v
}

// sortInRingOrder sorts candidates, which must be in order of ID, by rank. The oldest worker with
// the training state comes first. Workers of one machine are adjacent, and so are the pods of one
// node, so that the ring crosses the network as rarely as possible.
func (jc *controller) sortInRingOrder(candidates []candidate, fresh bool) {
	workerKey := make(map[uint64]int, len(candidates)) // by age, with holders of the state before all others
	machineKey := make(map[string]int, 4)              // the lowest key of the machine's workers
	nodeKey := make(map[string]int, 4)
	for i := range candidates {
		w := candidates[i].worker
		key := i
		if !fresh && !candidates[i].hasState {
			key += len(candidates)
		}
		workerKey[w.ID] = key
		if lowest, ok := machineKey[w.Hello.Machine]; !ok || key < lowest {
			machineKey[w.Hello.Machine] = key
		}
		node := machineid.Node(w.Hello.Machine)
		if lowest, ok := nodeKey[node]; !ok || key < lowest {
			nodeKey[node] = key
		}
	}
	slices.SortFunc(candidates, func(x, y candidate) int {
		a, b := x.worker.Hello.Machine, y.worker.Hello.Machine
		return cmp.Or(
			cmp.Compare(nodeKey[machineid.Node(a)], nodeKey[machineid.Node(b)]),
			cmp.Compare(machineKey[a], machineKey[b]),
			cmp.Compare(workerKey[x.worker.ID], workerKey[y.worker.ID]),
		)
	})
}
