package membership

import (
	"slices"
	"time"
)

// A member that waits for its data normally shows in its arrival skew. The only member with shards has no
// other to be compared with, so this file uses the wait that it reports.

// dataWaitTracker follows the seconds per step that a job's only member with shards waits for its data.
type dataWaitTracker struct {
	holder  *peer // the last such member that was measured
	seconds float64
	// unavoidable is the part that the previous holder had too, as with slow storage that both share.
	unavoidable float64
	replaced    *peer // is giving way to a free worker, because the job may have only one
}

// findSoleShardHolder returns the member that computes all shards, if there is one and it has been measured.
func (jc *controller) findSoleShardHolder() (holder *peer) {
	for i, p := range jc.ranks {
		if len(jc.view.Members[i].Shards) == 0 {
			continue
		}
		if holder != nil || p == nil || !jc.hasTimings(p) {
			return nil
		}
		holder = p
	}
	return holder
}

// trackDataWait updates jc.dataWait. choices has the workers' fitness for the job.
func (jc *controller) trackDataWait(now time.Duration, j *Job, choices []choice) {
	p := jc.findSoleShardHolder()
	if p == nil {
		return
	}

	t := &jc.dataWait
	if p != t.holder {
		t.holder = p
		t.unavoidable = t.seconds
	}
	t.seconds = finiteOrZero(p.status.StepTime.Data)
	t.unavoidable = min(t.unavoidable, t.seconds)

	// Any other job gets a free worker as a member, and rebalances its shards.
	mayReplace := j.MaxWorkers == 1 && now >= jc.viewAt+jc.config.Timeouts.RebalanceEvery
	t.replaced = nil
	if mayReplace && jc.avoidableDataWait(p) > 0 && slices.ContainsFunc(choices, jc.hasFreeWorker) {
		t.replaced = p
	}
}

// hasFreeWorker reports whether a worker outside all views and attacks is ready for the job.
func (jc *controller) hasFreeWorker(c choice) bool {
	for i, p := range jc.peerList {
		isUnclaimed := p.ownedBy == nil || p.ownedBy == jc
		isIdle := p.memberOf == nil && len(p.attackNeeds) == 0
		if isUnclaimed && isIdle && c.fits[i] == fitReady {
			return true
		}
	}
	return false
}

// avoidableDataWait returns the seconds per step that replacing the only member with shards may save. It
// returns 0 if that is insignificant, or for any other worker.
func (jc *controller) avoidableDataWait(p *peer) float64 {
	t := jc.dataWait
	if p != t.holder || p != jc.findSoleShardHolder() {
		return 0
	}
	return p.significantWait(t.seconds - t.unavoidable)
}
