package membership

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// This file feeds the allocator, and moves workers between jobs as it decides. An allocation is soft state: every Decide derives it again
// from the views and the workers' reports.

// restart is a device whose worker re-executes itself with a job's arithmetic. Meanwhile it counts as that job's.
type restart struct {
	job    string
	worker uint64
	until  time.Duration
}

// schedule gives every worker its job, and returns the commands that start a job or explain why one waits.
func (l *Leader) schedule(now time.Duration, s *State) []Command {
	l.ask(now)
	l.findHomes(now)
	// The queue can be long, so it is examined only after a change.
	examine := l.stirred || l.sequence != s.Sequence || now >= l.queued+l.c.Times.FailAfter || len(l.controllers) == 0
	var requests []request
	var demands []demand
	for _, j := range l.order {
		if j.State != JobQueued || examine {
			r, options := l.match(now, s, j)
			requests, demands = append(requests, r), append(demands, l.demand(now, s, j, options))
		}
	}
	grants := allocate(len(l.roll), demands)
	out := l.attacks(now, s, demands, grants)
	out = append(out, l.move(now, requests, demands, grants)...)
	if examine {
		l.stirred, l.sequence, l.queued = false, s.Sequence, now
		out = append(out, l.queue(now, s, requests, demands, grants)...)
	}
	return out
}

// findHomes notes the job that each worker has now: that of its view, or else the one whose state it has.
func (l *Leader) findHomes(now time.Duration) {
	for _, p := range l.roll {
		if p.home = p.view; p.home == nil && p.connected && p.st.CaughtUp && p.st.Phase != Loading && p.switchTo == "" {
			p.home = l.controllers[p.st.Job]
		}
		if r, ok := l.restarts[p.w.Hello.device()]; ok && r.worker != p.w.ID && p.available() {
			delete(l.restarts, p.w.Hello.device())
		} else if now > r.until {
			p.switchTo = ""
		}
	}
	maps.DeleteFunc(l.restarts, func(_ device, r restart) bool { return now > r.until })
}

func (l *Leader) demand(now time.Duration, s *State, j *Job, options []option) demand {
	d := demand{priority: j.Priority, min: l.minWorkers(j), want: int(j.Plan.Shards), max: int(cmp.Or(j.MaxWorkers, maxWorkers)), options: options}
	if j.OpenShards {
		d.want = int(j.Plan.Batch)
	}
	d.want = min(max(d.want, d.min), d.max)
	jc := l.controllers[j.ID]
	if jc == nil {
		return d
	}
	d.running, d.own, jc.pending = true, jc.own(now, s, j), 0
	for _, r := range l.restarts {
		jc.pending += one(r.job == j.ID)
	}
	switch {
	case s.Level < ConcurrentLevel:
		d.priority, d.want = math.MaxInt32, d.max
	case j.State != JobRunning: // it keeps its state, and needs no other workers
		d.min, d.want, d.max = min(1, len(d.own)), min(d.want, len(d.own)), len(d.own)
	default:
		d.min, d.want, d.max = max(0, d.min-jc.pending), max(0, d.want-jc.pending), d.max-jc.pending
	}
	return d
}

// own lists the job's workers by their index in roll, most valuable first: one with the state, members with shards, other members, the rest.
func (jc *controller) own(now time.Duration, s *State, j *Job) []int {
	var ranked [4][]int
	holder, best := unassigned, []uint64{0, j.saved()} // a stale state is still better than an older checkpoint
	for i, p := range jc.roll {
		if p.home != jc || p.st.Leaving || p.gone != "" || p.lostDataset(j) {
			continue
		}
		if worth := jc.worth(p, j); slices.Compare(worth, best) > 0 {
			holder, best = i, worth
		}
		switch {
		case jc.member(p):
			k := one(len(p.has.Shards) == 0)
			ranked[k] = append(ranked[k], i)
		case s.quarantined(p.w) > 0 || jc.onStandby(now, p):
		default:
			k := 2 + one(!p.holds(j))
			ranked[k] = append(ranked[k], i)
		}
	}
	all := slices.Concat(ranked[:]...)
	if holder != unassigned {
		all = slices.Insert(slices.DeleteFunc(all, func(i int) bool { return i == holder }), 0, holder)
	}
	return all
}

// worth ranks the copies of a job's state. All current ones of members are equal, so that the order does not change with every step.
func (jc *controller) worth(p *peer, j *Job) []uint64 {
	switch {
	case p.holds(j):
		return []uint64{1, uint64(one(jc.member(p)))}
	case p.st.Job == j.ID && p.st.CaughtUp:
		return []uint64{0, p.st.Update}
	}
	return nil
}

// holds reports whether the worker has the job's newest recorded state, or a newer one.
func (p *peer) holds(j *Job) bool {
	return p.st.Job == j.ID && p.st.CaughtUp && p.st.Update >= j.Update
}

// move applies the grants of running jobs. A worker first yields, then leaves its job's view, and only then becomes a candidate of the next job.
func (l *Leader) move(now time.Duration, requests []request, demands []demand, grants []grant) (out []Command) {
	next, fits := make([]*controller, len(l.roll)), make([]fit, len(l.roll))
	granted := make([]bool, len(l.roll))
	for i, g := range grants {
		jc := l.controllers[requests[i].job.ID]
		if jc != nil {
			jc.binding, jc.yieldsTo = requests[i].bindings[g.option], ""
		}
		for _, w := range g.workers {
			next[w], fits[w], granted[w] = jc, demands[i].options[g.option].fits[w], true
		}
	}
	for w, p := range l.roll {
		to := next[w]
		if to != nil && to != p.home && fits[w] == pending {
			to.pending++
			to = nil
		}
		next[w], p.job = to, p.home
		p.yields = p.home != nil && to != p.home && p.available() && (to != nil || !granted[w]) && p.home.reported
		if p.yields && to != nil {
			p.home.yieldsTo = to.job
		}
	}
	for _, r := range requests {
		if jc := l.controllers[r.job.ID]; jc != nil {
			jc.guard(now, r.job)
		}
	}
	for w, p := range l.roll {
		to := next[w]
		switch {
		case p.home != nil && (!p.yields || p.view != nil || p.home.guarded):
			if to != nil && to != p.home {
				to.pending++
			}
		case to != nil && fits[w] == switching:
			to.pending++
			p.job, p.yields, p.switchTo = nil, false, to.binding.Arithmetic
			l.restarts[p.w.Hello.device()] = restart{to.job, p.w.ID, now + l.c.Times.Expect}
			out = append(out, Command{Note: &Note{Topic: TopicJoin, Job: to.job, Worker: p.w.ID, Text: p.w.name() + " restarts as " + p.switchTo + " for " + to.job}})
		default:
			p.job, p.yields = to, false
		}
	}
	return out
}
