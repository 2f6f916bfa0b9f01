package membership

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
	"mp/internal/sharding"
)

// This file adapts the number of shards of a job with --reshard-after to its workers. A change is appended to the job's
// options, for a step that no worker has reached, and is never revoked. The weights thus remain a function of the options.

const (
	// reshardLead is the number of steps from the last reported one to a change. A GPU may be two ahead of its report.
	reshardLead = 3
	// reshardPatience is the number of delays after which a job is resharded although its workers keep changing.
	reshardPatience = 4

	// ShardChangesOption is the key of a job's sharding.Changes in its specification.
	ShardChangesOption = "shard-changes"
)

// shardOptions are a job's options for its number of shards.
type shardOptions struct {
	initial int
	changes sharding.Changes
	delay   time.Duration // of --reshard-after; 0: the job allows no further change
}

// parseShardOptions reads a job.Spec. It ignores invalid values, with which the workers fail the job.
func parseShardOptions(spec json.RawMessage) shardOptions {
	var f struct {
		Shards  int    `json:"shards"`
		Changes string `json:"shard-changes"`
		Delay   string `json:"reshard-after"`
	}
	_ = json.Unmarshal(spec, &f)
	o := shardOptions{initial: f.Shards}
	o.changes, _ = sharding.ParseChanges(f.Changes)
	o.delay, _ = time.ParseDuration(f.Delay)
	return o
}

func (o shardOptions) isFixed() bool { return o.delay <= 0 && len(o.changes) == 0 }

// MissedShardChange reports whether a state that was trained up to update with the options trained lacks one of the changes in spec.
func MissedShardChange(spec, trained json.RawMessage, update uint64) bool {
	recorded := parseShardOptions(spec).changes
	known := parseShardOptions(trained).changes
	return recorded.Extends(known) && uint64(recorded.FirstDifference(known)) <= update
}

// resharder is a controller's soft state for resharding. A new leader starts the delay again.
type resharder struct {
	shardOptions
	spec json.RawMessage // that shardOptions were read from

	workers      int           // that the job can use
	workersSince time.Duration // when that number last changed
	unevenSince  time.Duration // since when other shards would be faster; 0: they would not
	reached      uint64        // an estimate of the newest update that was computed before a rollback
	stopping     bool          // the current save view was proposed for a change
	limitLogged  bool
}

// noteRollBack postpones changes until the job has repeated its lost steps, which the run's logs already describe.
// The lost workers may have been up to FailAfter ahead of the committed update.
func (jc *controller) noteRollBack(j *Job) {
	unreported := j.ImagesPerSecond / float64(j.Plan.Batch) * jc.config.Timeouts.FailAfter.Seconds()
	jc.resharder.reached = max(jc.resharder.reached, j.Update+uint64(unreported))
}

// trackUsableWorkers updates the resharder for the job's options and candidates.
func (jc *controller) trackUsableWorkers(now time.Duration, s *State, j *Job) {
	r := &jc.resharder
	if !bytes.Equal(r.spec, j.Spec) {
		r.spec = j.Spec
		r.shardOptions = parseShardOptions(j.Spec)
	}
	if r.delay <= 0 {
		return
	}
	workers := 0
	for _, c := range jc.candidates {
		workers += boolToInt(c.isMember || s.quarantineCount(c.worker) == 0)
	}
	workers = min(workers, int(cmp.Or(j.MaxWorkers, maxWorkers)))
	if workers != r.workers {
		r.workers = workers
		r.workersSince = now
	}
	if jc.hasMembers() && r.findFasterShards(j) != 0 {
		r.unevenSince = cmp.Or(r.unevenSince, max(now, 1))
	} else {
		r.unevenSince = 0
	}
}

// findFasterShards returns a number of shards that keeps the workers busier than the latest one, or 0.
func (r *resharder) findFasterShards(j *Job) int {
	if r.workers == 0 {
		return 0
	}
	split := func(shards int) sharding.Split { return sharding.Split{Batch: int(j.Plan.Batch), Shards: shards} }
	latest := r.changes.At(r.changes.LastStep(), r.initial)
	next := split(r.initial).Reshard(r.workers)
	if split(next).Utilization(r.workers) > split(latest).Utilization(r.workers) {
		return next
	}
	return 0
}

// isReshardDue reports whether the workers have changed for good, and the job is in steps that it has never computed.
func (jc *controller) isReshardDue(now time.Duration, j *Job) bool {
	r := &jc.resharder
	if r.unevenSince == 0 {
		return false
	}
	isStable := now-max(r.workersSince, r.unevenSince) >= r.delay
	isOverdue := (now-r.unevenSince)/reshardPatience >= r.delay
	isSavedAhead := slices.ContainsFunc(j.Checkpoints, func(c StoredCheckpoint) bool { return c.Update > j.Update })
	inNewSteps := j.Update > max(r.reached, uint64(r.changes.LastStep())) && !isSavedAhead
	if !inNewSteps {
		return false
	}
	return isStable || isOverdue
}

// reshard returns the next commands of a change: a save view stops the members, and the view after it records the
// change. It also reassigns the shards when the job reaches a recorded change. If handled is true, the view must
// not change otherwise. isIntact reports whether the view has all its members and no fault.
func (jc *controller) reshard(now time.Duration, s *State, j *Job, isIntact bool) (out []Command, handled bool) {
	r := &jc.resharder
	wasStopping := r.stopping && jc.view.Save
	r.stopping = false
	if r.isFixed() {
		return nil, false
	}
	lacksState := func(p *peer) bool { return !p.hasState(j) }
	if !isIntact || !jc.allReported || slices.ContainsFunc(jc.ranks, lacksState) {
		return nil, false
	}

	holders := jc.summarizeHolders()
	step := holders.newest + reshardLead
	shards := r.changes.At(int(step), r.initial)
	isUnderway := wasStopping && r.unevenSince != 0
	wantsChange := isUnderway || jc.isReshardDue(now, j)
	isDue := wantsChange && step < j.Updates()
	const changeBytes = 64 // more than a change adds to the specification
	isFull := len(r.changes) >= sharding.MaxChanges || len(j.Spec)+changeBytes > maxSpec
	switch {
	case isDue && isFull && !r.limitLogged:
		r.limitLogged = true
		text := fmt.Sprintf("%s keeps %s: its options have no room for another change", j.ID, quantity.Count(shards, "shard"))
		return []Command{{Note: &Note{Topic: TopicJob, Job: j.ID, Warning: true, Text: text, Advice: "resume it with another --shards"}}}, true
	case isDue && !isFull && !wasStopping:
		r.stopping = true
		reason := fmt.Sprintf("resharding for %s (--reshard-after)", quantity.Count(r.workers, "worker"))
		return jc.proposeView(&SetView{Base: jc.view.Number, Job: j.ID, Members: jc.view.Members, Save: true, Reason: reason}), true
	case isDue && wasStopping && !jc.isStopped(holders):
		r.stopping = true
		return nil, true
	case isDue && wasStopping:
		change := sharding.Change{Step: int(step), Shards: r.findFasterShards(j)}
		v := jc.buildReshardedView(j, change.Shards)
		v.ShardChanges = append(slices.Clone(r.changes), change).String()
		v.Reason = fmt.Sprintf("%s instead of %d after update %d", quantity.Count(change.Shards, "shard"), shards, step)
		return jc.proposeView(v), true
	case shards != int(j.Plan.Shards):
		v := jc.buildReshardedView(j, shards)
		v.Reason = quantity.Count(shards, "shard") + ", as recorded for these steps"
		return jc.proposeView(v), true
	}
	return nil, false
}

// buildReshardedView divides another number of shards evenly among the current members, whose measured times were for
// shards of another size.
func (jc *controller) buildReshardedView(j *Job, shards int) *SetView {
	assignees := slices.Repeat([]assignee{{eligible: true, shardSeconds: 1}}, len(jc.ranks))
	assignShards(shards, assignees)
	v := &SetView{Base: jc.view.Number, Job: j.ID, Shards: uint32(shards)}
	for rank, p := range jc.ranks {
		a := assignees[rank]
		v.Members = append(v.Members, Member{Worker: p.worker.ID, Shards: a.assigned, ValShards: a.assigned})
		jc.trackShardless(&candidate{worker: p.worker, peer: p, isMember: true, hasState: true}, a)
	}
	return v
}

// recordShardChanges stores changes in the job's specification. It fails unless they extend the stored ones.
func (j *Job) recordShardChanges(text string) error {
	changes, err := sharding.ParseChanges(text)
	if err != nil || !changes.Extends(parseShardOptions(j.Spec).changes) {
		return fmt.Errorf("the changes to the shards of %s do not extend its recorded ones: %w", j.ID, ErrStale)
	}
	return j.setOptions(map[string]json.RawMessage{ShardChangesOption: fmt.Appendf(nil, "%q", changes.String())})
}
