package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Attack is the state of an attack job. It has no view: its client sends parts to the workers, and Job.Update counts the finished ones.
type Attack struct {
	Parts   uint64   `json:"parts"`
	Workers []uint64 `json:"workers,omitempty"` // by ID; they may also be in a view
}

// SetAttack replaces the state of an attack job that has not ended.
type SetAttack struct {
	Job     string   `json:"job"`
	State   JobState `json:"state"`
	Reason  string   `json:"reason"`
	Done    uint64   `json:"done,omitempty"`
	Workers []uint64 `json:"workers,omitempty"`
	Binding Binding  `json:"binding,omitzero"`
}

func (a *apply) setAttack(c *SetAttack) Result {
	j := a.Job(c.Job)
	switch {
	case j == nil || j.Attack == nil:
		return fail("attack job %q: %w", clip(c.Job, maxWord), ErrUnknown)
	case j.State.Ended():
		return fail("%s is %s: %w", j.ID, j.State, ErrState)
	case c.Done > j.Attack.Parts || len(c.Workers) > maxWorkers || c.State != JobQueued && c.State != JobRunning && !c.State.Ended():
		return fail("invalid state of %s: %w", j.ID, ErrCommand)
	}
	if reason := clip(c.Reason, maxText/2); reason != j.Reason {
		j.Reason = reason
		a.tell(Event{Topic: TopicJob, Job: j.ID, Warning: c.State == JobFailed, Text: fmt.Sprintf("%s is %s: %s", j.ID, c.State, reason)})
	}
	j.State, j.Update, j.Attack.Workers, j.Binding = c.State, max(j.Update, c.Done), c.Workers, cmp.Or(c.Binding, j.Binding)
	if c.State == JobRunning {
		j.Started = cmp.Or(j.Started, a.time)
	} else if c.State.Ended() {
		j.Ended = a.time
	}
	return Result{Job: j.ID, Events: a.events, Archived: a.prune()}
}

// Attackers returns the workers of an attack job that are still in the cluster; nil for any other job.
func (s *State) Attackers(j *Job) []uint64 {
	if j.Attack == nil || j.State.Ended() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(j.Attack.Workers), func(id uint64) bool { return s.Worker(id) == nil })
}

// AttackWith returns the first attack job that has a worker, or nil.
func (s *State) AttackWith(worker uint64) *Job {
	for _, j := range s.Jobs {
		if j.Attack != nil && j.State == JobRunning && slices.Contains(j.Attack.Workers, worker) {
			return j
		}
	}
	return nil
}

// lease is the latest request of an attack job's client. A new leader restarts every lease.
type lease struct {
	renewed, recorded time.Duration
	done              uint64
	unfit             []uint64
}

// Attend renews the lease of an attack job, whose client has finished so many parts and cannot use some workers. It returns how many workers
// of the job's kind the cluster has, and how many of them are usable.
func (l *Leader) Attend(now time.Duration, j *Job, done uint64, unfit []uint64) (present, usable uint32) {
	if x := l.leases[j.ID]; x != nil {
		x.renewed, x.done, x.unfit = now, min(done, j.Attack.Parts), unfit
	}
	for _, p := range l.roll {
		if j.Binding.matches(p.binding()) && !l.isOther(p.w.Hello.Version) {
			present, usable = present+1, usable+uint32(one(!slices.Contains(unfit, p.w.ID)))
		}
	}
	return present, usable
}

// attacks lends workers to the attack jobs, and returns the commands that record it or cancel a job whose client is gone.
func (l *Leader) attacks(now time.Duration, s *State, demands []demand, grants []grant) (out []Command) {
	var jobs []*Job
	var borrowers []borrower
	for _, p := range l.roll {
		p.lentTo = ""
	}
	for _, j := range s.Jobs {
		x, term := l.leases[j.ID], max(10*l.c.Times.FailAfter, 15*time.Second)
		switch {
		case j.Attack == nil || j.State.Ended():
			delete(l.leases, j.ID)
			continue
		case x == nil:
			l.leases[j.ID] = &lease{renewed: now}
		case now > x.renewed+term:
			out = append(out, Command{SetAttack: &SetAttack{Job: j.ID, State: JobCancelled, Reason: "its client has been gone for " + seconds(term.Seconds())}})
			continue
		}
		jobs, borrowers = append(jobs, j), append(borrowers, borrower{int(min(j.Attack.Parts, maxWorkers)), l.attackFits(s, j)})
	}
	if jobs == nil {
		return out
	}
	for i, lent := range lend(len(l.roll), demands, grants, borrowers) {
		j, x := jobs[i], l.leases[jobs[i].ID]
		c := &SetAttack{Job: j.ID, State: JobQueued, Done: x.done, Reason: "waiting for workers; start one with `mp worker`"}
		if len(borrowers[i].fits) > 0 {
			c.Reason = "waiting for other attacks to end"
		}
		var names []string
		for _, w := range slices.Sorted(slices.Values(lent)) {
			p := l.roll[w]
			c.Workers, names, c.Binding = append(c.Workers, p.w.ID), append(names, p.w.short()), j.Binding.or(p.binding())
			c.State, c.Reason, p.lentTo = JobRunning, "attacking on "+list(names), j.ID
		}
		if clip(c.Reason, maxText/2) != j.Reason || !slices.Equal(c.Workers, j.Attack.Workers) || x.done > j.Update && now >= x.recorded+l.c.Times.Progress {
			x.recorded, out = now, append(out, Command{SetAttack: c})
		}
	}
	return out
}

// attackFits lists the workers that an attack job could use, best first. All round alike: a new job takes GPUs, or else the commonest kind.
func (l *Leader) attackFits(s *State, j *Job) (fits []int) {
	kinds, rank := map[Binding]int{}, map[int]int{}
	bound := j.Binding
	for i, p := range l.roll {
		own := slices.Contains(j.Attack.Workers, p.w.ID) // it may still be on its way from the previous leader
		if !p.available() && !(own && !p.spoke && p.gone == "") || l.isOther(p.w.Hello.Version) || !j.Binding.matches(p.binding()) || slices.Contains(l.leases[j.ID].unfit, p.w.ID) {
			continue
		}
		fits, rank[i] = append(fits, i), one(!own)*(1+one(p.view != nil)+2*one(s.AttackWith(p.w.ID) != nil)+4*one(s.quarantined(p.w) > 0))
		if kinds[p.binding()] += 1 + maxWorkers*one(p.gpu()); j.Binding == (Binding{}) && kinds[p.binding()] > kinds[bound] {
			bound = p.binding()
		}
	}
	slices.SortStableFunc(fits, func(x, y int) int { return rank[x] - rank[y] })
	return slices.DeleteFunc(fits, func(i int) bool { return !bound.matches(l.roll[i].binding()) })
}
