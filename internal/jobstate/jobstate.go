// Package jobstate defines the states of a job as users see them: in commands, JSON, metrics and the web page.
//
// States are plain strings, because a run has the state of its job or one of its own, such as "stopped".
package jobstate

import "slices"

// The states. Logs and the replicated state store these values, so they must not change.
const (
	Queued   = "queued"
	Running  = "running"
	Paused   = "paused"
	Draining = "draining" // it finishes its step and saves a checkpoint, and is then paused
	Copying  = "copying"  // its weights are final, but their copy to --checkpoints is incomplete
	Done     = "done"
	Failed   = "failed"
	Canceled = "cancelled"
)

// All returns every state.
func All() []string {
	return []string{Queued, Running, Paused, Draining, Copying, Done, Failed, Canceled}
}

// Stored returns the states that the replicated state, the protocol, events and metrics distinguish. They count Copying as Done.
func Stored() []string {
	return slices.DeleteFunc(All(), func(state string) bool { return state == Copying })
}

// IsActive reports whether a job in this state may still train. It is false for an unknown state.
func IsActive(state string) bool {
	return state == Queued || state == Running || state == Paused || state == Draining
}

// HasEnded reports whether a job in this state will never train again. It is false for an unknown state.
func HasEnded(state string) bool {
	return state == Copying || state == Done || state == Failed || state == Canceled
}
