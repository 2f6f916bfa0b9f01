package membership

import (
	"fmt"
	"math"
	"slices"
	"time"

	"mp/internal/median"
	"mp/internal/quantity"
)

// This file detects stragglers and rebalances shards by measured speed.

const (
	slowFactor         = 1.5  // a worker is slow if its time per shard exceeds the median by this factor
	slowWaitFraction   = 0.33 // a worker is slow if the others wait this fraction of a step for it
	sameSpeedFactor    = 1.15 // speeds within this factor of the fastest count as equal
	minRebalanceGain   = 0.15 // fraction of the step time that a rebalance must be predicted to save
	speedCheckUpdates  = 5    // updates between straggler checks
	slowCheckThreshold = 2    // consecutive checks before a straggler is logged, which takes at most 20 steps
	slownessHalfLife   = 10   // half-life of the estimated slowness of a worker without shards, in failure timeouts
	minTimedUpdates    = 5    // minimum number of updates over which the step time is averaged
	maxBackoff         = 4    // maximum exponent of the back-off after changes that did not help
)

// rebalanceTracker measures whether rebalancing shortens the steps of the current members. On an
// oversubscribed machine it does not: the worker that waits for a core looks slow, and that is a
// different one after every rebalance.
type rebalanceTracker struct {
	view    uint64 // the view that the last rebalance replaced; 0: none
	backoff int    // consecutive rebalances that did not shorten the steps

	from        uint64        // update at the start of the current measurement
	since       time.Duration // time of that start; 0: not started
	stepSeconds float64       // mean step time of the previous measurement; 0: unknown

	unevaluated bool    // the effect of the last rebalance has not been measured yet
	baseline    float64 // step time before the rebalance or, once that is evaluated, after it; 0: unknown
}

// observe measures the mean step time once per interval, and evaluates the last rebalance. It
// counts as a success if it saved half of minRebalanceGain.
func (t *rebalanceTracker) observe(now, interval time.Duration, update uint64) {
	if t.since == 0 || update < t.from {
		t.since = max(now, 1)
		t.from = update
		return
	}
	if now < t.since+interval || update < t.from+minTimedUpdates {
		return
	}

	t.stepSeconds = (now - t.since).Seconds() / float64(update-t.from)
	t.since = now
	t.from = update
	if t.baseline == 0 {
		return
	}
	switch {
	case t.stepSeconds > t.baseline*(1+minRebalanceGain): // it did harm or the load has changed, so another one may help
		t.backoff = 0
	case t.unevaluated && t.stepSeconds > t.baseline*(1-minRebalanceGain/2):
		t.backoff = min(t.backoff+1, maxBackoff)
	case t.unevaluated:
		t.backoff = 0
	}
	if t.unevaluated {
		t.unevaluated = false
		t.baseline = t.stepSeconds
	}
}

// medianShardSeconds returns the members' median time per shard, or 0 if none has been measured.
func (jc *controller) medianShardSeconds() float64 {
	measured := make([]float64, 0, len(jc.ranks))
	for _, p := range jc.ranks {
		if p != nil && finiteOrZero(p.status.ShardSeconds) > 0 {
			measured = append(measured, p.status.ShardSeconds)
		}
	}
	return median.Lower(measured) // of two workers, the faster one is the reference
}

// reportStragglers checks the members' speeds every speedCheckUpdates updates, and returns warnings
// about those that stay slow.
func (jc *controller) reportStragglers(j *Job, update uint64) []Command {
	if update < jc.speedCheckUpdate {
		jc.speedCheckUpdate = update
	}
	if update < jc.speedCheckUpdate+speedCheckUpdates {
		return nil
	}
	jc.speedCheckUpdate = update

	typical := jc.medianShardSeconds()
	earliest := jc.findEarliestArrival()
	var out []Command
	for i := range jc.view.Members {
		m := &jc.view.Members[i]
		p := jc.ranks[i]
		if p == nil || len(m.Shards) == 0 || p.status.View != jc.view.Number {
			continue
		}
		text := jc.describeSlowCompute(p, typical, earliest)
		if text == "" {
			text = jc.describeSlowLink(i, typical)
		}
		if text == "" {
			p.slowChecks = 0
			if finiteOrZero(p.status.ShardSeconds) < typical*(1+slowFactor)/2 { // hysteresis against repeated warnings
				p.slowLogged = false
			}
			continue
		}
		p.slowChecks = min(p.slowChecks+1, slowCheckThreshold)
		if p.slowChecks >= slowCheckThreshold {
			out = append(out, p.warnSlow(p.worker, j, text)...)
		}
	}
	return out
}

// describeSlowCompute describes a member that computes slowly or delays the others, or returns "".
// typical and earliest are the results of medianShardSeconds and findEarliestArrival.
func (jc *controller) describeSlowCompute(p *peer, typical float64, earliest arrival) string {
	if t := finiteOrZero(p.status.ShardSeconds); t > slowFactor*typical && typical > 0 {
		return fmt.Sprintf("%s per shard, compared with %s on other workers", quantity.FormatSeconds(t), quantity.FormatSeconds(typical))
	}
	if wait := jc.unexplainedWait(p, earliest); wait > 0 {
		return fmt.Sprintf("other workers wait %s per step longer than its shards explain", quantity.FormatSeconds(wait))
	}
	if wait := jc.avoidableDataWait(p); wait > 0 && len(jc.ranks) > 1 {
		return fmt.Sprintf("it waits %s per step for its data", quantity.FormatSeconds(jc.dataWait.seconds))
	}
	return ""
}

// describeSlowLink describes the slow outbound link of the given rank, as measured by its successor
// in the ring, or returns "".
func (jc *controller) describeSlowLink(rank int, typical float64) string {
	next := jc.ranks[(rank+1)%len(jc.ranks)]
	if next == nil || !jc.hasTimings(next) {
		return ""
	}
	if finiteOrZero(next.status.ShardSeconds) > slowFactor*typical { // a slow receiver reads late, so its measurement is useless
		return ""
	}
	delays := make([]float64, 0, len(jc.ranks))
	for _, p := range jc.ranks {
		if p != nil {
			delays = append(delays, finiteOrZero(p.status.InboundDelay))
		}
	}
	delay := finiteOrZero(next.status.InboundDelay)
	others := median.Lower(delays)
	significant := delay-others > slowWaitFraction*finiteOrZero(next.status.StepSeconds) && delay > 0.01
	if delay > slowFactor*others && significant {
		return fmt.Sprintf("its network delay is %s per step, compared with %s on other workers", quantity.FormatSeconds(delay), quantity.FormatSeconds(others))
	}
	return ""
}

// hasTimings reports whether the worker has done enough steps in the current view for its timings to be meaningful.
func (jc *controller) hasTimings(p *peer) bool {
	return p.status.View == jc.view.Number && p.status.Update >= p.viewStartUpdate+speedCheckUpdates
}

// warnSlow returns a warning about a slow worker, unless one was logged since the worker became
// slow.
func (p *peer) warnSlow(w *Worker, j *Job, text string) []Command {
	if p.slowLogged || text == "" {
		return nil
	}
	p.slowLogged = true
	return []Command{{Note: &Note{
		Topic: TopicSlow, Job: j.ID, Worker: w.ID, Warning: true,
		Text:   w.displayName() + " is slow: " + text + "; shards will be rebalanced if that helps",
		Advice: "check for other load, thermal throttling or a slow network on host " + w.Hello.Host,
	}}}
}

// arrival describes when a member reaches the all-reduce, in seconds per step.
type arrival struct {
	compute float64 // time for all its shards
	skew    float64 // its ArrivalSkew
}

// findEarliestArrival returns the minima over the members with shards, each 0 if it has not been measured.
// Members without shards are excluded, because they arrive a full step before the others.
func (jc *controller) findEarliestArrival() arrival {
	compute := math.Inf(1)
	skew := math.Inf(1)
	for i := range jc.view.Members {
		p := jc.ranks[i]
		shards := len(jc.view.Members[i].Shards)
		if p == nil || shards == 0 || finiteOrZero(p.status.ShardSeconds) <= 0 {
			continue
		}
		compute = min(compute, p.status.ShardSeconds*float64(shards))
		if jc.hasTimings(p) {
			skew = min(skew, finiteOrZero(p.status.ArrivalSkew))
		}
	}
	return arrival{compute: finiteOrZero(compute), skew: finiteOrZero(skew)}
}

// unexplainedWait returns the seconds per step by which a member arrives after earliest, beyond the
// difference in compute time, or 0 if that is insignificant.
func (jc *controller) unexplainedWait(p *peer, earliest arrival) float64 {
	if !jc.isMember(p) || !jc.hasTimings(p) {
		return 0
	}
	st := &p.status
	explained := earliest.skew + max(0, finiteOrZero(st.ShardSeconds)*float64(len(p.member.Shards))-earliest.compute)
	return p.significantWait(finiteOrZero(st.ArrivalSkew) - explained)
}

// significantWait returns wait, in seconds per step, or 0 if it is too short to make the worker slow.
func (p *peer) significantWait(wait float64) float64 {
	if wait > slowWaitFraction*finiteOrZero(p.status.StepSeconds) && wait > 0.01 {
		return wait
	}
	return 0
}

// estimateShardSeconds sets the shardSeconds of each assignee from the measurements of the
// candidate with the same index. A candidate without measurements gets the median.
func (jc *controller) estimateShardSeconds(candidates []candidate, assignees []assignee) {
	var measured []float64
	for i := range candidates {
		if t := finiteOrZero(candidates[i].peer.status.ShardSeconds); t > 0 {
			measured = append(measured, t)
		}
	}
	typical := median.Lower(measured)
	if typical <= 0 {
		typical = 1
	}

	earliest := jc.findEarliestArrival()
	fastest := math.Inf(1)
	for i := range candidates {
		p := candidates[i].peer
		t := finiteOrZero(p.status.ShardSeconds)
		if t <= 0 {
			t = typical
		}
		if n := len(candidates[i].shards()); n > 0 {
			t += max(jc.unexplainedWait(p, earliest), jc.avoidableDataWait(p)) / float64(n)
		}
		if p.shardlessSince != 0 && t > typical {
			// A worker that lost all its shards is no longer measured. Its estimate decays towards
			// the median until it gets a shard again, and the half-life doubles each time it is
			// still slow.
			halfLife := slownessHalfLife * jc.config.Timeouts.FailAfter << min(p.shardlessCount-1, 6)
			halvings := float64(jc.lastInput-p.shardlessSince) / float64(halfLife)
			t = typical + (t-typical)*math.Exp2(-halvings)
		}
		assignees[i].shardSeconds = t
		if assignees[i].eligible {
			fastest = min(fastest, t)
		}
	}

	for i := range assignees {
		if assignees[i].shardSeconds < sameSpeedFactor*fastest {
			assignees[i].shardSeconds = fastest
		}
	}
}

// trackShardless records since when an eligible candidate has had no shards because it is slow.
func (jc *controller) trackShardless(c *candidate, a assignee) {
	switch {
	case len(a.assigned) > 0 || !a.eligible:
		c.peer.shardlessSince = 0
	case c.peer.shardlessSince == 0:
		c.peer.shardlessSince = max(jc.lastInput, 1)
		c.peer.shardlessCount++
	}
}

// rebalanceShards proposes a better shard assignment for the current members, or returns nil. It
// does nothing if fresh is set, because no member has the training state yet. caughtUp is the
// number of members that have just received the training state; they get shards immediately. If it
// is 0, shards move by speed, but only for a gain of minRebalanceGain, and with back-off after
// rebalances that did not help.
func (jc *controller) rebalanceShards(now time.Duration, j *Job, fresh bool, caughtUp int) []Command {
	if fresh {
		return nil
	}
	bySpeed := caughtUp == 0
	if bySpeed {
		t := jc.config.Timeouts
		jc.rebalance.observe(now, t.RebalanceEvery, j.Update)
		due := max(jc.viewAt+t.RebalanceEvery<<jc.rebalance.backoff, jc.rebalanceCheckedAt+t.FailAfter)
		if now < due || jc.rebalance.unevaluated {
			return nil
		}
		jc.rebalanceCheckedAt = now
	}

	candidates := jc.candidates
	assignees := make([]assignee, len(candidates))
	stepSeconds := 0.0
	measured := false
	for i := range candidates {
		c := &candidates[i]
		hasShards := len(c.shards()) > 0
		if hasShards && !c.hasState {
			return nil // it is still loading the state from a checkpoint or the initial weights
		}
		isPresent := c.peer.connected || hasShards
		assignees[i] = assignee{previous: c.shards(), eligible: c.hasState && isPresent}
		stepSeconds = max(stepSeconds, finiteOrZero(c.peer.status.StepSeconds))
		measured = measured || finiteOrZero(c.peer.status.ShardSeconds) > 0
	}
	if bySpeed && !measured {
		return nil
	}

	jc.estimateShardSeconds(candidates, assignees)
	assignShards(int(j.Plan.Shards), assignees)
	if !slices.ContainsFunc(assignees, func(a assignee) bool { return len(a.assigned) != len(a.previous) }) {
		for i := range candidates {
			jc.trackShardless(&candidates[i], assignees[i])
		}
		return nil
	}

	before := makespan(assignees, func(a *assignee) int { return len(a.previous) })
	after := makespan(assignees, func(a *assignee) int { return len(a.assigned) })
	if bySpeed && before-after <= minRebalanceGain*max(before, stepSeconds) {
		return nil
	}
	reason := describeRebalance(candidates, assignees, caughtUp)
	if reason == "" {
		return nil
	}

	var out []Command
	typical := jc.medianShardSeconds()
	earliest := jc.findEarliestArrival()
	for i, c := range candidates {
		if bySpeed && len(assignees[i].previous) > len(assignees[i].assigned) {
			out = append(out, c.peer.warnSlow(c.worker, j, jc.describeSlowCompute(c.peer, typical, earliest))...)
		}
	}

	v := &SetView{Base: jc.view.Number, Job: j.ID, Reason: reason, Members: make([]Member, len(candidates))}
	indexOf := make(map[uint64]int, len(candidates))
	for i := range candidates {
		indexOf[candidates[i].worker.ID] = i
		jc.trackShardless(&candidates[i], assignees[i])
	}
	for rank, m := range jc.view.Members { // the members keep their ranks
		i, ok := indexOf[m.Worker]
		if !ok {
			return nil
		}
		v.Members[rank] = Member{Worker: m.Worker, Shards: assignees[i].assigned, ValShards: assignees[i].assigned}
	}
	if bySpeed {
		last := jc.rebalance
		jc.rebalance = rebalanceTracker{view: v.Base, backoff: last.backoff, unevaluated: last.stepSeconds > 0, baseline: last.stepSeconds}
	}
	return append(out, Command{SetView: v})
}

// describeRebalance returns the reason of a rebalanced view. It names the first member that gets
// its first shards or, if caughtUp is 0, the first that loses shards. It returns "" if there is no
// such member.
func describeRebalance(candidates []candidate, assignees []assignee, caughtUp int) string {
	for i, a := range assignees {
		w := candidates[i].worker
		before := len(a.previous)
		after := len(a.assigned)
		if caughtUp == 0 && before > after {
			return fmt.Sprintf("rebalanced shards by speed: %s computes %d instead of %d", w.displayName(), after, before)
		}
		if caughtUp > 0 && before == 0 && after > 0 {
			reason := w.displayName() + " has caught up and computes " + quantity.Count(after, "shard")
			if caughtUp > 1 {
				reason += fmt.Sprintf("; %d more have caught up", caughtUp-1)
			}
			return reason
		}
	}
	return ""
}
