package coordinator

import (
	"testing"

	"mp/coordinator/membership"
	"mp/internal/jobstate"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

func TestEveryJobStateReachesTheClient(t *testing.T) {
	jobs := map[string]membership.Job{
		jobstate.Queued:   {State: membership.JobQueued},
		jobstate.Running:  {State: membership.JobRunning},
		jobstate.Paused:   {State: membership.JobPaused},
		jobstate.Draining: {State: membership.JobDraining},
		jobstate.Copying:  {State: membership.JobDone, Uncopied: "the store is unreachable"},
		jobstate.Done:     {State: membership.JobDone},
		jobstate.Failed:   {State: membership.JobFailed},
		jobstate.Canceled: {State: membership.JobCanceled},
	}
	for _, state := range jobstate.All() {
		t.Run(state, func(t *testing.T) {
			j, ok := jobs[state]
			if !ok {
				t.Fatal("no replicated job has this state")
			}
			j.Plan.Batch = 1
			m := fromJob(membership.New(), &j)
			if got := client.FormatState(m); got != state {
				t.Errorf("FormatState = %q, want %q", got, state)
			}
			if got, want := client.IsActive(m.State), jobstate.IsActive(state); got != want {
				t.Errorf("IsActive = %t, want %t", got, want)
			}
		})
	}
	if got, want := len(mppb.Job_State_name), len(jobstate.Stored()); got != want {
		t.Errorf("the protocol has %d states, want %d", got, want)
	}
}
