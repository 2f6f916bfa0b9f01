package membership

import (
	"fmt"
	"slices"
)

// ResetAfterRestore turns a state from a backup into the initial state of a new cluster; from names the
// backup in messages. It is deterministic.
//
// All workers are removed, and those still alive must join again. The log index, event sequence and
// view number advance by gap, so that numbers which the lost cluster issued after the backup are
// not reused. Job IDs skip ahead too, because a worker may still have the state of a job that was
// submitted after the backup.
func (s *State) ResetAfterRestore(gap uint64, from string) {
	s.Index += gap
	s.Sequence += gap
	s.JobCount = (s.JobCount/1000 + 1) * 1000
	s.View = View{Number: s.View.Number + gap, Reason: "the cluster was restored from " + from}
	s.Failure = nil
	s.Others = nil
	s.Workers = nil
	s.CredentialKey = nil
	s.RestoredFrom = from
	s.raiseLevel(Level)
	s.Removals = nil // a new data directory has no record of which were executed, and a run may have been restored since
	for _, j := range s.Jobs {
		j.AwaitsCopy = j.Attack == nil
	}
}

// announceRestore logs a restore that has no event yet. The restore itself must not read a clock, because every
// coordinator computes the same state.
func (a *applier) announceRestore() {
	if a.RestoredFrom == "" {
		return
	}
	a.emit(Event{
		Topic: TopicLeader, View: a.View.Number, Warning: true,
		Text:   fmt.Sprintf("the cluster was restored from %s: jobs resume, and the next ID is job-%d", a.RestoredFrom, a.JobCount+1),
		Advice: "resubmit any jobs that are missing, and repeat later revocations of tokens if every --runs was lost too",
	})
	a.RestoredFrom = ""
}

// Reconcile clears Job.AwaitsCopy.
type Reconcile struct {
	Jobs []string `json:"jobs"`
}

func (a *applier) applyReconcile(c *Reconcile) Result {
	for _, j := range a.Jobs {
		if slices.Contains(c.Jobs, j.ID) {
			j.AwaitsCopy = false
		}
	}
	return Result{}
}

// ListAwaitingCopy returns the jobs with AwaitsCopy. Active ones come first, so that no other takes the workers that
// still have their state, and ended ones last.
func (s *State) ListAwaitingCopy() []string {
	var active, queued, ended []string
	for _, j := range s.Jobs {
		switch {
		case !j.AwaitsCopy:
		case j.isActive():
			active = append(active, j.ID)
		case j.State.Ended():
			ended = append(ended, j.ID)
		default:
			queued = append(queued, j.ID)
		}
	}
	return slices.Concat(active, queued, ended)
}

// isHeldForCopy reports whether only AwaitsCopy keeps j from being scheduled.
func (j *Job) isHeldForCopy() bool {
	return j.AwaitsCopy && (j.State == JobQueued || j.State == JobRunning)
}

// stopAwaitingCopy lets a job continue from the restored state.
func (a *applier) stopAwaitingCopy(j *Job, by string) Result {
	j.AwaitsCopy = false
	text := j.ID + " no longer waits for its copy: resume requested"
	if by != "" {
		text += " by " + truncate(by, maxName)
	}
	a.emit(Event{Topic: TopicCopy, Job: j.ID, Update: j.Update, Text: text})
	return Result{Job: j.ID, Events: a.events}
}
