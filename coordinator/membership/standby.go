package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
)

// standbyDurationFactor is the length of a worker's first standby, in units of
// LeaderConfig.StandbyAfter. Each further one lasts twice as long.
const standbyDurationFactor = 90

// standby keeps a worker out of a job's views because the job is faster without it. The zero value
// is inactive.
type standby struct {
	reason string
	until  time.Duration
	step   float64 // step time with the worker, in seconds; 0: another leader measured it
	count  int     // number of standbys in this job; kept after the standby ends
}

// standbyReview is the state of the periodic check whether the job would be faster with other
// workers on standby.
type standbyReview struct {
	next    time.Duration // time of the next review
	since   time.Duration // since when the step times have called for a change; 0: they do not
	from    uint64        // update at that time
	recalls int           // standbys that were ended because they made the job slower
	warned  bool          // it was logged that the minimum number of workers prevents a standby
}

// putOnStandby starts a worker's standby, which lasts twice as long as its previous one. step is
// the job's step time with the worker.
func (jc *controller) putOnStandby(now time.Duration, p *peer, reason string, step float64) {
	count := jc.standbys[p.worker.ID].count
	until := now + standbyDurationFactor*jc.config.StandbyAfter<<min(count, 6)
	jc.standbys[p.worker.ID] = standby{reason: reason, until: until, step: step, count: count + 1}
	p.shardlessSince = 0
}

// endStandby ends a worker's standby, if it has one.
func (jc *controller) endStandby(p *peer) {
	if s, ok := jc.standbys[p.worker.ID]; ok {
		jc.standbys[p.worker.ID] = standby{count: s.count}
	}
}

func (jc *controller) isOnStandby(now time.Duration, p *peer) bool {
	return now < jc.standbys[p.worker.ID].until
}

// restoreStandby reads earlier leaders' decisions from the event log.
func (jc *controller) restoreStandby(now time.Duration, s *State, j *Job) {
	for i := range s.Events {
		e := &s.Events[i]
		if e.Topic != TopicStandby || e.Job != j.ID {
			continue
		}
		if p := jc.peers[e.Worker]; p != nil && !slices.Contains(s.latestMembers(j), e.Worker) {
			jc.putOnStandby(now, p, e.Text, 0)
		}
	}
}

// excludeStandby removes workers on standby from the candidates. All of them return if the others
// are too few or lack the state.
func (jc *controller) excludeStandby(now time.Duration, minWorkers int) {
	active := 0
	hasState := false
	for i := range jc.candidates {
		if c := &jc.candidates[i]; c.isMember || !jc.isOnStandby(now, c.peer) {
			jc.endStandby(c.peer)
			active++
			hasState = hasState || c.hasState
		}
	}
	jc.candidates = slices.DeleteFunc(jc.candidates, func(c candidate) bool {
		if active < minWorkers || !hasState {
			jc.endStandby(c.peer)
		}
		return jc.isOnStandby(now, c.peer)
	})
}

// reviewStandby puts workers on standby once the job has been slower with them for StandbyAfter,
// and recalls those without which it has been slower for as long. It returns the warnings and the
// new view to propose, if any.
func (jc *controller) reviewStandby(now time.Duration, j *Job, minWorkers int) []Command {
	r := &jc.review
	if jc.config.StandbyAfter == 0 || now < r.next || len(jc.candidates) != len(jc.view.Members) {
		return nil
	}
	r.next = now + jc.config.StandbyAfter/10
	jc.collectCandidates(j, nil) // restores the ring order
	jc.candidates = jc.candidates[:len(jc.view.Members)]
	m := jc.newStepModel(j)
	if m == nil {
		return nil
	}

	slowerWithout := func(p *peer) bool {
		step := jc.standbys[p.worker.ID].step
		return step > 0 && m.step > step*(1+minRebalanceGain/2)
	}
	recall := slices.ContainsFunc(jc.peerList, slowerWithout)
	keep, predicted := m.bestSubset(minWorkers)
	allowed := keep != nil
	if !allowed && !r.warned && minWorkers > 1 {
		keep, predicted = m.bestSubset(1)
	}

	switch {
	case keep == nil && !recall:
		r.since = 0
		return nil
	case r.since == 0:
		r.since = max(now, 1)
		r.from = j.Update
	}
	delay := jc.config.StandbyAfter << (2 * min(r.recalls, maxBackoff))
	if now < r.since+delay || j.Update < r.from+slowCheckThreshold {
		return nil
	}

	r.since = 0
	if recall {
		r.recalls++
		for _, p := range jc.peerList {
			if slowerWithout(p) {
				jc.endStandby(p)
			}
		}
		return nil
	}

	var out []Command
	var kept []candidate
	var names []string
	for i, c := range jc.candidates {
		if keep[i] {
			kept = append(kept, c)
			continue
		}
		n := &Note{
			Topic: TopicStandby, Job: j.ID, Worker: c.worker.ID, Warning: true,
			Advice: "check the network and the batch size with `mp doctor --cluster`",
		}
		detail := fmt.Sprintf("a step takes %s with it, of which %s is communication and waiting, and about %s without it",
			quantity.FormatSeconds(m.step), quantity.FormatSeconds(m.wait), quantity.FormatSeconds(predicted))
		if allowed {
			n.Text = c.worker.displayName() + " is on standby: " + detail
			jc.putOnStandby(now, c.peer, n.Text, m.step-m.transient)
		} else {
			n.Topic = TopicSlow
			n.Text = fmt.Sprintf("%s slows the job down, but --min-workers is %d: %s", c.worker.displayName(), minWorkers, detail)
		}
		out = append(out, Command{Note: n})
		names = append(names, c.worker.shortName())
	}

	r.warned = !allowed
	if !allowed {
		return out
	}
	v := jc.buildView(j, kept, false)
	v.Reason = "the job is faster with " + formatList(names) + " on standby"
	return append(out, Command{SetView: v})
}

// stepModel predicts the step time of subsets of the view's members from their measurements. A
// subset is a []bool indexed by rank, and all times are in seconds.
type stepModel struct {
	members       []candidate // in rank order
	assignees     []assignee  // by rank: the time per shard, as input to countShards, which balances them
	shards        int
	machine       []int     // by rank: index in inbound
	inbound       []float64 // by machine: delay of the link from the previous machine in the ring
	stragglerWait []float64 // by rank: how long the ring waits for a member without shards

	step, wait    float64 // as measured on the critical path; wait is communication and stragglers
	fixed         float64 // compute that does not depend on shards, such as the optimizer
	communication float64 // without transient
	transient     float64 // communication that is attributed to a state transfer
}

// newStepModel builds the model from the candidates, which must be in rank order. It returns nil
// until every member with shards has timed a step in the current view.
func (jc *controller) newStepModel(j *Job) *stepModel {
	m := &stepModel{members: jc.candidates, shards: int(j.Plan.Shards)}
	typical := jc.medianShardSeconds()
	for i, c := range m.members {
		t := c.peer.status.StepTime
		n := float64(len(c.shards()))
		hasTimings := c.peer.status.View == jc.view.Number && t.Compute != 0
		if n > 0 && !hasTimings {
			return nil
		}
		ringWait := t.Communication + t.Stragglers
		waitsLeast := m.step == 0 || ringWait < m.wait
		if n > 0 && waitsLeast {
			m.step = t.Data + t.Compute + ringWait
			m.wait = ringWait
			m.communication = t.Communication
			m.fixed = max(0, t.Compute-n*c.peer.status.ShardSeconds)
		}

		if i == 0 || c.worker.Hello.Machine != m.members[i-1].worker.Hello.Machine {
			m.inbound = append(m.inbound, c.peer.status.InboundDelay)
		}
		a := assignee{shardSeconds: cmp.Or(c.peer.status.ShardSeconds, typical)}
		wait := 0.0
		if n > 0 {
			a.shardSeconds += t.Data / n
		} else if c.hasState {
			// The seconds per step that the other members wait for this one.
			wait = jc.unexplainedWait(c.peer, arrival{})
		}
		m.assignees = append(m.assignees, a)
		m.machine = append(m.machine, len(m.inbound)-1)
		m.stragglerWait = append(m.stragglerWait, wait)
	}
	// A state transfer shares the links, and can take minutes.
	if slices.ContainsFunc(m.members, func(c candidate) bool { return !c.hasState }) {
		m.transient = m.communication * 2 / 3
		m.communication -= m.transient
	}
	return m
}

// subset returns the subset of the ranks for which include is true.
func (m *stepModel) subset(include func(rank int) bool) []bool {
	keep := make([]bool, len(m.members))
	for i := range keep {
		keep[i] = include(i)
	}
	return keep
}

// predict returns the step time of a subset. It assumes that shards are balanced, that M machines
// each send 2(M-1)/M of the gradient, and that the slowest link limits the bandwidth.
func (m *stepModel) predict(keep []bool) float64 {
	total := len(m.inbound)
	used := make([]bool, total)
	for i := range keep {
		m.assignees[i].eligible = keep[i]
		used[m.machine[i]] = used[m.machine[i]] || keep[i]
	}
	compute := 0.0
	for i, n := range countShards(m.shards, m.assignees) {
		compute = max(compute, float64(n)*m.assignees[i].shardSeconds)
	}

	machines := 0
	delay := 0.0
	communication := m.communication
	for k := range used {
		if used[k] {
			machines++
			if used[(k+total-1)%total] {
				delay = max(delay, m.inbound[k])
			}
		}
	}
	if machines < total {
		communication *= float64((machines-1)*total) / float64(machines*(total-1))
		if worst := slices.Max(m.inbound); worst > 0 {
			communication *= delay / worst
		}
	}
	return m.fixed + compute + communication
}

// bestSubset returns the fastest subset with at least minWorkers members, and its step time. It
// returns nil if no subset gains enough.
func (m *stepModel) bestSubset(minWorkers int) (best []bool, step float64) {
	step = min(m.step, m.predict(m.subset(func(int) bool { return true })))
	step -= max(step*minRebalanceGain/2, 0.01)
	try := func(keep []bool, saved, margin float64) {
		n := 0
		hasState := false
		for i := range keep {
			if keep[i] {
				n++
				hasState = hasState || m.members[i].hasState
			}
		}
		if n < minWorkers || n == len(keep) || !hasState {
			return
		}
		t := m.predict(keep) - saved
		beatsBest := best == nil || t*margin < step
		if t < step && beatsBest {
			best = keep
			step = t
		}
	}

	if m.transient > 0 { // during a state transfer, consider only dropping the joiners
		try(m.subset(func(i int) bool { return m.members[i].hasState }), 0, 1)
		return best, step
	}
	// One machine alone: rank 0's, unless another is much faster.
	for k := range m.inbound {
		try(m.subset(func(i int) bool { return m.machine[i] == k }), 0, slowFactor)
	}
	// Without the machines with the slowest links. A delay is more often caused by the sender,
	// which therefore counts double.
	total := len(m.inbound)
	score := func(k int) float64 { return m.inbound[k] + 2*m.inbound[(k+1)%total] }
	order := slices.Compact(slices.Clone(m.machine))
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(score(a), score(b)) })
	for dropped := 1; dropped < total-1; dropped += 1 + dropped/4 {
		try(m.subset(func(i int) bool { return !slices.Contains(order[total-dropped:], m.machine[i]) }), 0, 1)
	}
	// Without stragglers that delay the ring although they have no shards.
	try(m.subset(func(i int) bool { return m.stragglerWait[i] == 0 }), min(slices.Max(m.stragglerWait), m.wait), 1)
	return best, step
}
