package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/quantity"
)

// applySetView validates a new view, gives it the next number and makes it replace view v.Base. It
// also lets the members upload the job's files, and logs an event.
func (a *applier) applySetView(v *SetView) Result {
	replaced := a.findView(func(c *View) bool { return c.Number == v.Base })
	isJobsFirstView := v.Base == 0 && v.Job != "" && a.Level >= concurrentLevel
	if replaced == nil && isJobsFirstView {
		replaced = &Current{}
	}
	if replaced == nil || !a.canReplaceView(&replaced.View, v.Job) {
		return failf("replace view %d while view %d is current: %w", v.Base, a.LatestView(v.Job).Number, ErrStale)
	}

	j := a.activeJob(v.Job)
	old := replaced.View
	failure := replaced.Failure
	if err := a.validateView(v, j); err != nil {
		return Result{Err: fmt.Errorf("view %d: %w", a.View.Number+1, err)}
	}
	if j != nil && v.ShardChanges != "" {
		if err := j.recordShardChanges(v.ShardChanges); err != nil {
			return Result{Err: err}
		}
	}

	next := View{
		Number: a.View.Number + 1, Job: v.Job, Members: v.Members, Save: v.Save, Fault: v.Fault || failure != nil,
		Reason: a.viewReason(v, old, failure), Advice: truncate(v.Advice, maxText),
		Waiting: WaitReason(truncate(string(v.Waiting), maxName)), DatasetFailed: v.DatasetFailed && a.Level >= typedLevel,
	}
	interruptsMembers := v.Fault && len(old.Members) > 0
	e := Event{
		Topic: TopicView, Job: v.Job, View: next.Number, Text: next.Reason, Advice: next.Advice, Waiting: next.Waiting,
		Warning: failure != nil || interruptsMembers,
	}
	if failure != nil {
		if next.Advice == "" {
			next.Advice = failure.Advice
		}
		e.Worker = failure.Worker
		e.DetectSeconds = failure.DetectSeconds
		e.Advice = next.Advice
	}
	if j != nil {
		j.Binding = cmp.Or(v.Binding, j.Binding)
		j.Plan.Shards = cmp.Or(v.Shards, j.Plan.Shards)
		e.Update = j.Update
		next.Committed = j.Update
		if n := j.LatestCheckpoint(); n != nil {
			next.Checkpoint = n.Name
			next.CheckpointUpdate = n.Update
		}
	}
	if len(v.Members) > 0 {
		a.updateUploaders(j, v.Members)
	}

	idle := v.Job == "" && failure == nil // the job's end already has an event
	a.Others = slices.DeleteFunc(append(a.Others, a.Current), func(c Current) bool { return c.View.Number == v.Base || c.View.Job == "" })
	a.Current = Current{View: next}
	if !idle {
		a.emit(e)
	}
	return Result{View: true, Events: a.events}
}

// canReplaceView reports whether a new view of job may replace old. A job that has a view must
// replace that one, and no job may take over the view of another active job.
func (s *State) canReplaceView(old *View, job string) bool {
	if job == "" || job == old.Job {
		return true
	}
	return s.ViewOf(job) == nil && s.activeJob(old.Job) == nil
}

// validateView checks that v gives every shard of j to exactly one worker, and that none of its workers is in another view.
func (a *applier) validateView(v *SetView, j *Job) error {
	if v.Shards > maxShards {
		return fmt.Errorf("%d shards: %w", v.Shards, ErrCommand)
	}
	if v.Job == "" {
		if len(v.Members) > 0 || v.Save {
			return fmt.Errorf("members without a job: %w", ErrCommand)
		}
		return nil
	}
	if j == nil {
		return fmt.Errorf("job %q is not running: %w", truncate(v.Job, maxName), ErrStale)
	}
	if len(v.Members) == 0 {
		if v.Save {
			return fmt.Errorf("no worker to save the state: %w", ErrCommand)
		}
		return nil
	}
	if j.State != JobRunning && !v.Save {
		return fmt.Errorf("job %s is %s: %w", j.ID, j.State, ErrStale)
	}

	seen := make(map[uint64]bool, len(v.Members))
	shards := cmp.Or(v.Shards, j.Plan.Shards)
	train := newShardCoverage(shards)
	val := newShardCoverage(shards)
	for _, m := range v.Members {
		if a.Worker(m.Worker) == nil {
			return fmt.Errorf("worker %d is not a member: %w", m.Worker, ErrStale)
		}
		if seen[m.Worker] {
			return fmt.Errorf("worker %d has two ranks: %w", m.Worker, ErrCommand)
		}
		seen[m.Worker] = true
		if !train.add(m.Shards) || !val.add(m.ValShards) {
			return fmt.Errorf("worker %d: its shards are unsorted, out of range or also assigned to another worker: %w", m.Worker, ErrCommand)
		}
	}

	for other := range a.Views() {
		if other.Number != v.Base && slices.ContainsFunc(other.Members, func(m Member) bool { return seen[m.Worker] }) {
			return fmt.Errorf("a worker is still in view %d of %s: %w", other.Number, other.Job, ErrStale)
		}
	}
	if train.left != 0 || val.left != 0 {
		return fmt.Errorf("%d shards and %d validation parts are unassigned: %w", train.left, val.left, ErrCommand)
	}
	return nil
}

// shardCoverage tracks which shards have been assigned.
type shardCoverage struct {
	taken []bool
	left  int
}

func newShardCoverage(n uint32) *shardCoverage {
	return &shardCoverage{taken: make([]bool, n), left: int(n)}
}

// add marks shards as assigned. It returns false if they are not ascending, out of range or already assigned.
func (c *shardCoverage) add(shards []uint32) bool {
	for i, s := range shards {
		unsorted := i > 0 && shards[i-1] >= s
		if unsorted || int(s) >= len(c.taken) || c.taken[s] {
			return false
		}
		c.taken[s] = true
		c.left--
	}
	return true
}

// viewReason returns the displayed reason of a new view: the first failure in log order if workers
// were lost, otherwise the proposed reason, followed by where shards moved.
func (a *applier) viewReason(v *SetView, old View, failure *ViewFailure) string {
	if failure == nil {
		text := v.Reason
		if v.Job == old.Job {
			if moved := a.describeMovedShards(v, old); moved != "" {
				text += "; " + moved
			}
		}
		return truncate(text, maxText)
	}
	text := failure.Text
	if n := failure.Count - 1; n > 0 {
		text += ", then " + strings.Join(failure.Later, ", ")
		if more := n - len(failure.Later); more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
	}
	if moved := a.describeMovedShards(v, old); moved != "" {
		text += "; " + moved
	}
	if len(v.Members) == 0 && v.Reason != "" {
		text += "; " + v.Reason
	}
	return truncate(text, maxText)
}

// describeMovedShards describes where the shards of the members that left the view have moved, or
// returns "".
func (a *applier) describeMovedShards(v *SetView, old View) string {
	if len(v.Members) == 0 {
		return ""
	}
	owner := map[uint32]uint64{}
	stays := map[uint64]bool{}
	for _, m := range v.Members {
		stays[m.Worker] = true
		for _, s := range m.Shards {
			owner[s] = m.Worker
		}
	}

	lost := 0
	shards := 0
	receives := map[uint64]bool{}
	for _, m := range old.Members {
		if stays[m.Worker] {
			continue
		}
		lost++
		shards += len(m.Shards)
		for _, s := range m.Shards {
			receives[owner[s]] = true
		}
	}

	var names []string
	for _, m := range v.Members {
		if receives[m.Worker] {
			names = append(names, a.Worker(m.Worker).shortName())
		}
	}
	pronoun := "its"
	if lost > 1 {
		pronoun = "their"
	}
	switch {
	case lost == 0:
		return ""
	case shards == 0 && lost > 1:
		return "they had no shards"
	case shards == 0:
		return "it had no shards"
	}
	return fmt.Sprintf("%s %s moved to %s", pronoun, quantity.Count(shards, "shard"), formatList(names))
}
