package membership

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// This file builds the input of allocate, which divides the workers among jobs, and moves workers according to its
// output. The allocation is not replicated: every call of Decide, the leader's decision function, derives it again
// from the views and the workers' statuses. Each job has a demand, a request and a grant, at the same index of three
// slices. The demand is allocate's input: the job's priority, its minimum, useful (want) and maximum numbers of
// workers, and a choice for each possible binding, with how well every worker fits it. The request has what allocate
// does not see: the job itself, its dataset and the binding of each choice. The grant is the output: the job's
// workers and the index of its choice. A need, in contrast, is sent to a worker: it asks it to get a job's dataset
// and to reply when it is ready.

// restart tracks a device whose worker re-executes itself with a job's arithmetic. Meanwhile the
// device counts as that job's.
type restart struct {
	job    string
	worker uint64
	until  time.Duration // when the leader stops waiting for the new process
}

// schedule assigns workers to training and attack jobs. It returns the commands that start a job or
// record why it waits, update the attack jobs, and log the restarts of workers.
func (l *Leader) schedule(now time.Duration, s *State) []Command {
	l.offerFinishedWorkers(s)
	l.updateNeeds(now)
	l.findOwningJobs(now)

	// The queue can be long, so scan it only after a change (a new event, which raises Sequence, or an
	// urgent heartbeat, which sets queueDirty), periodically, or while no job is active.
	changed := l.queueDirty || l.queueSequence != s.Sequence
	scan := changed || now >= l.queueScannedAt+l.config.Timeouts.FailAfter || len(l.controllers) == 0
	var requests []request
	var demands []demand
	for _, j := range l.jobs {
		if j.State != JobQueued || scan {
			r, choices := l.matchWorkers(now, s, j)
			requests = append(requests, r)
			demands = append(demands, l.buildDemand(now, s, j, choices))
		}
	}

	grants := allocate(len(l.peerList), demands)
	for i, r := range requests {
		if jc := l.controllers[r.job.ID]; jc != nil {
			jc.trackDataWait(now, r.job, demands[i].choices)
		}
	}
	out := l.scheduleAttacks(now, s, demands, grants)
	out = append(out, l.moveWorkers(now, requests, demands, grants)...)
	if scan {
		l.queueDirty = false
		l.queueSequence = s.Sequence
		l.queueScannedAt = now
		out = append(out, l.scanQueue(now, s, requests, demands, grants)...)
	}
	return out
}

// findOwningJobs sets each worker's ownedBy: the job of its view, or else the job whose training state
// it has. It also drops completed and expired restarts. A restart is complete once a new worker on the
// device is available: connected, past its start-up (Loading), and not leaving.
func (l *Leader) findOwningJobs(now time.Duration) {
	for _, p := range l.peerList {
		p.ownedBy = p.memberOf
		loaded := p.status.CaughtUp && p.status.Phase != Loading && p.switchTo == ""
		if p.ownedBy == nil && p.connected && loaded {
			p.ownedBy = l.controllers[p.status.Job]
		}
		if r, ok := l.restarts[p.worker.Hello.deviceKey()]; ok && r.worker != p.worker.ID && p.isAvailable() {
			delete(l.restarts, p.worker.Hello.deviceKey())
		} else if now > r.until {
			p.switchTo = ""
		}
	}
	maps.DeleteFunc(l.restarts, func(_ deviceKey, r restart) bool { return now > r.until })
}

// buildDemand returns the allocator's input for a job. It counts the job's restarting workers in
// controller.pending, the workers that are allocated to it but cannot be in a view yet. A job gets
// faster up to one worker per shard or, if its number of shards is not chosen yet (AutoShards), one
// per image of a batch.
func (l *Leader) buildDemand(now time.Duration, s *State, j *Job, choices []choice) demand {
	d := demand{
		priority: j.Priority, choices: choices,
		min: l.minWorkers(j), want: int(j.Plan.Shards), max: int(cmp.Or(j.MaxWorkers, maxWorkers)),
	}
	if j.AutoShards {
		d.want = int(j.Plan.Batch)
	}
	jc := l.controllers[j.ID]
	if jc != nil { // a job that was resharded for fewer workers still has a claim to the others
		d.want = max(d.want, jc.resharder.initial)
	}
	d.want = min(max(d.want, d.min), d.max)
	if jc == nil {
		return d
	}

	d.running = true
	d.owned = jc.ownedWorkers(now, s, j)
	jc.pending = 0
	for _, r := range l.restarts {
		jc.pending += boolToInt(r.job == j.ID)
	}
	switch {
	case j.State == JobDraining && len(d.owned) == 0 && jc.hasHolderSetAside(j): // another worker must save its state
		d.min = 1
		d.want = 1
		d.max = 1
	case j.State != JobRunning: // a paused or draining job keeps its state, and needs no more workers
		d.min = min(1, len(d.owned))
		d.want = min(d.want, len(d.owned))
		d.max = len(d.owned)
	default:
		d.min = max(0, d.min-jc.pending)
		d.want = max(0, d.want-jc.pending)
		d.max -= jc.pending
	}
	return d
}

// ownedWorkers returns the job's workers as indices into peerList, most valuable first: the one with
// the best training state, members with shards, other members, non-members with the state, and the
// rest. It omits workers that are leaving, disconnected, replaced or set aside, or have lost the dataset. Non-members in
// quarantine or on standby are omitted too, unless they have the best state.
func (jc *controller) ownedWorkers(now time.Duration, s *State, j *Job) []int {
	var ranked [4][]int
	// Here holder is the worker with the best state, even a non-member with a stale one; -1
	// (unassigned): none.
	holder := unassigned
	best := []uint64{0, j.checkpointUpdate()} // a stale state is still better than an older checkpoint
	for i, p := range jc.peerList {
		departing := p.status.Leaving || p.disconnectReason != "" || p == jc.dataWait.replaced
		if p.ownedBy != jc || departing || p.lostDataset(j) || p.isSetAside() {
			continue
		}
		if score := jc.stateScore(p, j); slices.Compare(score, best) > 0 {
			holder = i
			best = score
		}
		if jc.isMember(p) {
			k := boolToInt(len(p.member.Shards) == 0)
			ranked[k] = append(ranked[k], i)
		} else if s.quarantineCount(p.worker) == 0 && !jc.isOnStandby(now, p) {
			k := 2 + boolToInt(!p.hasState(j))
			ranked[k] = append(ranked[k], i)
		}
	}

	owned := slices.Concat(ranked[:]...)
	if holder != unassigned {
		owned = slices.Insert(slices.DeleteFunc(owned, func(i int) bool { return i == holder }), 0, holder)
	}
	return owned
}

// stateScore ranks a worker's copy of the training state; scores compare lexicographically. All
// up-to-date members score the same, so that the order does not change with every step. Up-to-date
// non-members come next, then stale states by update. It returns nil for a worker without a state.
func (jc *controller) stateScore(p *peer, j *Job) []uint64 {
	switch {
	case p.hasState(j):
		return []uint64{1, uint64(boolToInt(jc.isMember(p)))}
	case p.isCaughtUp(j):
		return []uint64{0, p.status.Update}
	}
	return nil
}

// isCaughtUp reports whether the worker has a training state of the job, which may be stale.
func (p *peer) isCaughtUp(j *Job) bool { return p.status.Job == j.ID && p.status.CaughtUp }

// hasState reports whether the worker has the state of the job's last committed update, or a newer one.
func (p *peer) hasState(j *Job) bool { return p.isCaughtUp(j) && p.status.Update >= j.Update }

// moveWorkers applies the grants of the active jobs, and returns the commands that log which
// workers must restart with another arithmetic. A worker moves in three stages: it is marked as
// preempted, its job sets a view without it, and only then it becomes a candidate for the next
// job's view. It stays while its job must still save the state that it has (holdForSave).
func (l *Leader) moveWorkers(now time.Duration, requests []request, demands []demand, grants []grant) (out []Command) {
	target := make([]*controller, len(l.peerList))
	fits := make([]fitness, len(l.peerList))
	granted := make([]bool, len(l.peerList))
	for i, g := range grants {
		jc := l.controllers[requests[i].job.ID]
		if jc != nil {
			jc.binding = requests[i].bindings[g.choice]
			jc.preemptedBy = ""
		}
		for _, w := range g.workers {
			target[w] = jc
			fits[w] = demands[i].choices[g.choice].fits[w]
			granted[w] = true
		}
	}

	for w, p := range l.peerList {
		to := target[w]
		if to != nil && to != p.ownedBy && fits[w] == fitPending { // it has not yet reported whether it has that job's dataset
			to.pending++
			to = nil
		}
		target[w] = to
		p.candidateOf = p.ownedBy
		reassigned := p.ownedBy != nil && to != p.ownedBy && p.isAvailable()
		// A worker stays with its job while the job that it was granted to has not started, or cannot use it yet.
		awaitsTarget := to == nil && granted[w]
		// Until all members report, as after a leader change, it is unknown which of them have the training state, so the job could
		// give up the wrong ones.
		p.preempted = reassigned && !awaitsTarget && p.ownedBy.allReported
		if p.preempted && to != nil {
			p.ownedBy.preemptedBy = to.job
		}
	}

	for _, r := range requests {
		if jc := l.controllers[r.job.ID]; jc != nil {
			jc.updateSaveHold(now, r.job)
		}
	}

	for w, p := range l.peerList {
		to := target[w]
		released := p.preempted && p.memberOf == nil && !p.ownedBy.holdForSave
		switch {
		case p.ownedBy != nil && !released:
			if to != nil && to != p.ownedBy {
				to.pending++
			}
		case to != nil && fits[w] == fitAfterRestart:
			to.pending++
			p.candidateOf = nil
			p.preempted = false
			p.switchTo = to.binding.Arithmetic
			// Expect, the longest wait for expected workers to join, also limits the wait for the new
			// process.
			l.restarts[p.worker.Hello.deviceKey()] = restart{job: to.job, worker: p.worker.ID, until: now + l.config.Timeouts.Expect}
			text := p.worker.displayName() + " restarts as " + p.switchTo + " for " + to.job
			out = append(out, Command{Note: &Note{Topic: TopicJoin, Job: to.job, Worker: p.worker.ID, Text: text}})
		default:
			p.candidateOf = to
			p.preempted = false
		}
	}
	return out
}
