package membership

import "slices"

// Removal is the run directory of a removed job. State keeps it so that a coordinator that was down
// can delete its copy later.
type Removal struct {
	Index     uint64 `json:"index"` // raft index of the removal
	Directory string `json:"directory"`
}

// removeJob deletes an ended job from the state, and records its run directory for deletion unless
// another job uses it. by names the requester.
func (a *applier) removeJob(j *Job, by string) Result {
	switch {
	case a.Level < removeLevel:
		return failf("remove %s at level %d: %w", j.ID, a.Level, ErrState)
	case !j.State.Ended():
		return failf("remove %s: it is %s; cancel it first: %w", j.ID, j.State, ErrState)
	}
	a.Jobs = slices.DeleteFunc(a.Jobs, func(other *Job) bool { return other == j })
	a.Archive = slices.DeleteFunc(a.Archive, func(other Archived) bool { return other.Number == jobNumber(j.ID) })
	a.dropDeliveries(j.ID)
	text := j.ID + " was removed"
	if !a.HasDirectory(j.Directory) {
		a.Removals = append(a.Removals[max(0, len(a.Removals)+1-maxRemovals):], Removal{Index: a.Index, Directory: j.Directory})
		text += " with its run " + j.Directory
	}
	if by != "" {
		text += " (requested by " + truncate(by, maxName) + ")"
	}
	a.emit(Event{Topic: TopicJob, Text: text}) // without Job, or it would be written to the removed directory
	return Result{Job: j.ID, Events: a.events}
}

// RemovedAfter returns the removals after the given raft index, except for directories that a later
// job has reused.
func (s *State) RemovedAfter(index uint64) []Removal {
	var removals []Removal
	for _, r := range s.Removals {
		if r.Index > index && !s.HasDirectory(r.Directory) {
			removals = append(removals, r)
		}
	}
	return removals
}
