package membership

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"mp/internal/quantity"
)

// An attack job borrows workers from training jobs. Its client, the process that submitted it, uploads each part's
// input and downloads its result; part 0 holds the models.

// Attack is the replicated state of an attack job. Such a job has no view: its workers compute
// parts (batches) independently, and Job.Update counts the finished ones.
type Attack struct {
	Parts   uint64   `json:"parts"`
	Workers []uint64 `json:"workers,omitempty"` // by ID; they may also be in a view
}

// SetAttack is the raft command that replaces the state of an attack job that has not ended.
type SetAttack struct {
	Job     string   `json:"job"`
	State   JobState `json:"state"`
	Reason  string   `json:"reason"`
	Done    uint64   `json:"done,omitempty"` // finished parts
	Workers []uint64 `json:"workers,omitempty"`
	Binding Binding  `json:"binding,omitzero"`
}

// applySetAttack updates an attack job's state, progress and workers, and logs an event if its
// reason changed.
func (a *applier) applySetAttack(c *SetAttack) Result {
	j := a.Job(c.Job)
	validState := c.State == JobQueued || c.State == JobRunning || c.State.Ended()
	switch {
	case j == nil || j.Attack == nil:
		return failf("attack job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	case j.State.Ended():
		return failf("%s is %s: %w", j.ID, j.State, ErrState)
	case c.Done > j.Attack.Parts || len(c.Workers) > maxWorkers || !validState:
		return failf("invalid state of %s: %w", j.ID, ErrCommand)
	}

	if reason := truncate(c.Reason, maxText/2); reason != j.Reason {
		a.setReason(j, "", reason)
		a.emit(Event{
			Topic: TopicJob, Job: j.ID, JobState: c.State, Warning: c.State == JobFailed,
			Text: fmt.Sprintf("%s is %s: %s", j.ID, c.State, reason),
		})
	}

	j.State = c.State
	j.Update = max(j.Update, c.Done)
	j.Attack.Workers = c.Workers
	j.Binding = cmp.Or(c.Binding, j.Binding)
	if c.State == JobRunning {
		j.Started = cmp.Or(j.Started, a.time)
	} else if c.State.Ended() {
		j.Ended = a.time
	}
	return Result{Job: j.ID, Events: a.events, Archived: a.archiveEndedJobs()}
}

// AttackWorkers returns the workers of an attack job that are still in the cluster; nil for any other job.
func (s *State) AttackWorkers(j *Job) []uint64 {
	if j.Attack == nil || j.State.Ended() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(j.Attack.Workers), func(id uint64) bool { return s.Worker(id) == nil })
}

// AttackWith returns the first running attack job that uses the worker, or nil.
func (s *State) AttackWith(worker uint64) *Job {
	for _, j := range s.Jobs {
		if j.Attack != nil && j.State == JobRunning && slices.Contains(j.Attack.Workers, worker) {
			return j
		}
	}
	return nil
}

// lease is the leader's soft state about an attack job, which is cancelled unless its client renews
// the lease. A new leader restarts every lease.
type lease struct {
	renewedAt, recordedAt time.Duration // when the client last renewed it, and when SetAttack was last proposed
	partTracker                         // which parts are uploaded, assigned, computed and downloaded
}

// LeaseReply is the reply to an attack job's client when it renews its lease.
type LeaseReply struct {
	Present, Usable uint32   // matching workers, and those of them that have not failed on this job
	Wanted, Ready   []uint64 // parts whose inputs to upload, and parts whose results to download
	Failures        []string // the latest error messages of workers, oldest first
	Downloaded      []uint64 // parts whose files can be removed
}

// RenewLease renews the lease of an attack job whose client has the results of the parts up to done
// and those in have. The reply tells the client what to upload and download next.
func (l *Leader) RenewLease(now time.Duration, j *Job, done uint64, have []uint64) (reply LeaseReply) {
	ls := l.leaseFor(now, j)
	ls.renewedAt = now
	reply.Downloaded = ls.markDownloaded(done, have)
	reply.Failures = slices.Clone(ls.failures)
	for _, p := range l.peerList {
		if j.Binding.matches(p.binding()) {
			reply.Present++
			if !slices.Contains(ls.excluded, p.worker.ID) {
				reply.Usable++
			}
		}
	}

	// Request the inputs that the leader does not have (stored) yet, up to partsAhead per worker.
	if parts, _ := ls.unfinished(partsAhead * len(j.Attack.Workers)); len(parts) > 0 {
		reply.Wanted = slices.DeleteFunc(append([]uint64{0}, parts...), func(n uint64) bool { return ls.get(n).stored })
	}
	for n, p := range ls.state {
		if p.computed && !p.downloaded {
			reply.Ready = append(reply.Ready, n)
		}
	}
	slices.Sort(reply.Ready)
	return reply
}

// leaseFor returns an attack job's lease, creating it if necessary.
func (l *Leader) leaseFor(now time.Duration, j *Job) *lease {
	if l.leases[j.ID] == nil {
		l.leases[j.ID] = &lease{renewedAt: now, partTracker: newPartTracker(j.Attack.Parts)}
	}
	return l.leases[j.ID]
}

// MarkPartStored records that the leader has the input of an attack job's part or, if result is
// set, its result. Call Decide next.
func (l *Leader) MarkPartStored(job string, part uint64, result bool) {
	if ls := l.leases[job]; ls != nil {
		p := ls.get(part)
		p.stored = p.stored || !result
		p.computed = p.computed || result
	}
}

// scheduleAttacks lends workers to the attack jobs and assigns their parts. demands and grants
// hold, for each training job, the workers that it requests and those that it was allocated; lent
// workers are removed from grants. It returns the commands that record the workers, or end a job.
func (l *Leader) scheduleAttacks(now time.Duration, s *State, demands []demand, grants []grant) (out []Command) {
	var jobs []*Job
	var borrowers []borrower
	for _, p := range l.peerList {
		p.attackNeeds = nil
	}
	maps.DeleteFunc(l.leases, func(id string, _ *lease) bool { return s.Job(id) == nil || s.Job(id).State.Ended() })

	for _, j := range s.Jobs {
		if j.Attack == nil || j.State.Ended() {
			continue
		}
		ls := l.leaseFor(now, j)
		timeout := max(10*l.config.Timeouts.FailAfter, 15*time.Second)
		if reason := l.reclaimFailedParts(now, j, ls); reason != "" {
			out = append(out, Command{SetAttack: &SetAttack{Job: j.ID, State: JobFailed, Reason: reason}})
		} else if now > ls.renewedAt+timeout {
			reason = "its client has been gone for " + quantity.FormatDuration(timeout)
			out = append(out, Command{SetAttack: &SetAttack{Job: j.ID, State: JobCanceled, Reason: reason}})
		} else {
			jobs = append(jobs, j)
			borrowers = append(borrowers, borrower{want: int(min(j.Attack.Parts, maxWorkers)), candidates: l.attackCandidates(s, j)})
		}
	}
	if jobs == nil {
		return out
	}

	for i, lent := range lend(len(l.peerList), demands, grants, borrowers) {
		j := jobs[i]
		ls := l.leases[j.ID]
		c := &SetAttack{Job: j.ID, State: JobQueued, Done: ls.done, Reason: "waiting for workers; start one with `mp worker`"}
		if len(borrowers[i].candidates) > 0 {
			c.Reason = "waiting for other attacks to end"
		}
		var names []string
		var workers []*peer
		for _, w := range slices.Sorted(slices.Values(lent)) {
			p := l.peerList[w]
			names = append(names, p.worker.shortName())
			workers = append(workers, p)
			c.Workers = append(c.Workers, p.worker.ID)
			c.Binding = j.Binding.withDefaults(p.binding())
			c.State = JobRunning
			c.Reason = "attacking on " + formatList(names)
		}
		ls.updateNeeds(now, j, workers)

		changed := truncate(c.Reason, maxText/2) != j.Reason || !slices.Equal(c.Workers, j.Attack.Workers)
		progressDue := ls.done > j.Update && now >= ls.recordedAt+l.config.Timeouts.Progress
		if changed || progressDue {
			ls.recordedAt = now
			out = append(out, Command{SetAttack: c})
		}
	}
	return out
}

// updateNeeds assigns parts to an attack job's workers, and adds to each worker's needs the part
// that it must compute. A worker that has not reported to this leader yet keeps its current part.
func (ls *lease) updateNeeds(now time.Duration, j *Job, workers []*peer) {
	maps.DeleteFunc(ls.assignments, func(id uint64, _ partAssignment) bool {
		return !slices.ContainsFunc(workers, func(p *peer) bool { return p.worker.ID == id })
	})
	// Take over the previous leader's assignments, which the workers report in their replies to the
	// need.
	for _, p := range workers {
		if reply := p.preparedFor(j); reply != nil && reply.Part > 0 && ls.assignments[p.worker.ID].part == 0 {
			ls.assignments[p.worker.ID] = partAssignment{part: reply.Part, name: p.worker.shortName(), since: now}
		}
	}
	ls.assign(now, workers)
	for _, p := range workers {
		n := Need{Job: j.ID, Attack: true, Part: int64(ls.assignments[p.worker.ID].part)}
		if !p.hasStatus {
			n.Part = KeepPart
		}
		p.attackNeeds = append(p.attackNeeds, n)
	}
}

// reclaimFailedParts unassigns the parts of workers that are lost, have failed or make no progress,
// and excludes the latter two kinds from the job. It returns a reason if the job must fail, or "".
func (l *Leader) reclaimFailedParts(now time.Duration, j *Job, ls *lease) (reason string) {
	timeout := max(10*l.config.Timeouts.FailAfter, time.Minute)
	for _, id := range slices.Sorted(maps.Keys(ls.assignments)) {
		var failure string
		switch p := l.peers[id]; {
		case p == nil:
			failure = "it was removed from the cluster"
		case p.disconnectReason != "":
			failure = p.disconnectReason
		case p.preparedFor(j) != nil && p.preparedFor(j).Waiting != "":
			failure = p.preparedFor(j).Waiting
			ls.excluded = append(ls.excluded, id)
		case now > max(p.lastProgress, ls.assignments[id].since)+timeout:
			failure = "it has made no progress for " + quantity.FormatDuration(timeout)
			ls.excluded = append(ls.excluded, id)
		default:
			continue
		}
		reason = cmp.Or(ls.recordFailure(id, failure), reason)
	}
	return reason
}

// attackCandidates returns the workers that an attack job could use, as indices into peerList, best
// first. All have the same binding: a new job takes the most common one, and prefers GPUs.
func (l *Leader) attackCandidates(s *State, j *Job) (candidates []int) {
	votes := map[Binding]int{}
	cost := map[int]int{}
	binding := j.Binding
	for i, p := range l.peerList {
		assigned := slices.Contains(j.Attack.Workers, p.worker.ID)
		reconnecting := assigned && !p.hasStatus && p.disconnectReason == "" // after a leader change
		if !p.isAvailable() && !reconnecting {
			continue
		}
		if !j.Binding.matches(p.binding()) || slices.Contains(l.leases[j.ID].excluded, p.worker.ID) {
			continue
		}

		candidates = append(candidates, i)
		if !assigned {
			training := p.memberOf != nil
			attacking := s.AttackWith(p.worker.ID) != nil
			quarantined := s.quarantineCount(p.worker) > 0
			cost[i] = 1 + boolToInt(training) + 2*boolToInt(attacking) + 4*boolToInt(quarantined)
		}
		votes[p.binding()] += 1 + maxWorkers*boolToInt(p.isGPU())
		if j.Binding == (Binding{}) && votes[p.binding()] > votes[binding] {
			binding = p.binding()
		}
	}

	slices.SortStableFunc(candidates, func(x, y int) int { return cost[x] - cost[y] })
	return slices.DeleteFunc(candidates, func(i int) bool { return !binding.matches(l.peerList[i].binding()) })
}
