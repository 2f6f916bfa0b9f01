package membership

import (
	"fmt"

	"mp/internal/quantity"
)

// applyProgress advances a job's committed update and completed epochs, and adds the reported
// entries to its ledger. After a fault, it logs the recovery time. It fails unless p is from the
// job's current view.
func (a *applier) applyProgress(p *Progress) Result {
	j := a.activeJob(p.Job)
	v := a.LatestView(p.Job)
	switch {
	case p.View != v.Number || p.Job != v.Job || j == nil:
		return failf("progress of job %q in view %d while view %d is current: %w", truncate(p.Job, maxName), p.View, v.Number, ErrStale)
	case p.Update < j.Update:
		return failf("progress of %s decreases from update %d to %d: %w", j.ID, j.Update, p.Update, ErrStale)
	case p.Update > j.Updates() || p.Validated > j.Plan.Epochs:
		return failf("progress of %s to update %d and %d epochs of %d and %d: %w",
			j.ID, p.Update, p.Validated, j.Updates(), j.Plan.Epochs, ErrCommand)
	}
	if err := j.JobLedger.validate(j, p.Ledger); err != nil {
		return Result{Err: fmt.Errorf("progress of %s: %w", j.ID, err)}
	}

	j.Update = p.Update
	j.EpochsDone = max(j.EpochsDone, p.Validated)
	j.ImagesPerSecond = finiteOrZero(p.ImagesPerSecond)
	j.JobLedger.add(j, p.Ledger)
	if r := finiteOrZero(p.RecoverSeconds); r > 0 {
		a.emit(Event{
			Topic: TopicView, Job: j.ID, View: p.View, Update: p.Update, RecoverSeconds: r,
			Text: "next step after " + quantity.FormatSeconds(r),
		})
	}
	return Result{Events: a.events}
}

// applyRollBack moves a job's committed update, epochs and ledger back to r.Update, and logs a
// warning.
func (a *applier) applyRollBack(r *RollBack) Result {
	j := a.activeJob(r.Job)
	v := a.LatestView(r.Job)
	switch {
	case r.View != v.Number || j == nil:
		return failf("roll back job %q in view %d while view %d is current: %w", truncate(r.Job, maxName), r.View, v.Number, ErrStale)
	case r.Update >= j.Update:
		return failf("roll back %s from update %d to %d: %w", j.ID, j.Update, r.Update, ErrCommand)
	}

	from := j.Update
	j.Update = r.Update
	if steps := j.updatesPerEpoch(); steps > 0 {
		j.EpochsDone = min(j.EpochsDone, uint32(r.Update/steps))
	}
	j.JobLedger.truncate(j, r.Update)

	source := "initial weights"
	if r.Update > 0 {
		source = "state of a reconnected worker"
	}
	if n := j.LatestCheckpoint(); n != nil && n.Update == r.Update {
		source = "checkpoint " + n.Name
	}
	a.emit(Event{Topic: TopicFault, Job: j.ID, View: v.Number, Update: r.Update, Warning: true,
		Text:   fmt.Sprintf("%s: %s rolled back from update %d to %d (%s)", truncate(r.Reason, maxText/2), j.ID, from, r.Update, source),
		Advice: "save checkpoints more often (--checkpoint-every) or add workers: no work is lost while one worker survives"})
	return Result{Events: a.events}
}
