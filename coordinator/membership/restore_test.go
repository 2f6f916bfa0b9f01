package membership

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRestoredJobWaitsForItsCopy(t *testing.T) {
	isScheduled := func(s *State, job string) bool {
		l := NewLeader(LeaderConfig{Timeouts: Timeouts(time.Second)}, s, 0)
		l.syncState(0, s)
		for _, j := range l.jobs {
			if j.ID == job {
				return true
			}
		}
		return false
	}
	for state, job := range map[string]string{"queued": "job-1", "running": "job-2"} {
		releases := map[string]Command{
			"reconciled": {Reconcile: &Reconcile{Jobs: []string{job}}},
			"resumed":    {ControlJob: &ControlJob{Job: job, Action: Resume}},
		}
		for name, release := range releases {
			t.Run(state+" until "+name, func(t *testing.T) {
				s := mustApply(t, New(), waitCommands(deliveryLevel, releasedTexts)...)
				s.ResetAfterRestore(1000, "a backup")
				if isScheduled(s, job) {
					t.Error("the job is scheduled at once")
				}
				if got, want := s.Waiting(s.Job(job)), "mp jobs resume "+job; !strings.Contains(got, want) {
					t.Errorf("got the reason %q, want %q", got, want)
				}

				if !isScheduled(mustApply(t, s, release), job) {
					t.Error("the job is still not scheduled")
				}
			})
		}
	}
}

func TestRestoreIsLoggedOnceWithTheFirstLeadersTime(t *testing.T) {
	const start = int64(24 * time.Hour)
	s := mustApply(t, New(), waitCommands(deliveryLevel, releasedTexts)...)
	s.ResetAfterRestore(1000, "a backup")
	for i := range int64(2) {
		s.Apply(s.Index+1, Command{Time: start + i, SetCredentialKey: &SetCredentialKey{Key: make([]byte, minCredentialKeyBytes)}})
	}

	var times []int64
	for _, e := range s.Events {
		if strings.Contains(e.Text, "restored from a backup") {
			times = append(times, e.Time)
		}
	}
	if want := []int64{start}; !slices.Equal(times, want) {
		t.Errorf("got events at %v, want %v", times, want)
	}
}
