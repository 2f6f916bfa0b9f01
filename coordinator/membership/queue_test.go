package membership

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// A replayed log must reject the submissions that its release rejected.
func TestQueueLimitDependsOnTheLevel(t *testing.T) {
	for level, limit := range map[uint32]int{resultsLevel: 1_000, Level: 5_000} {
		t.Run(fmt.Sprint(level), func(t *testing.T) {
			s := mustApply(t, New(), Command{SetLevel: &SetLevel{Level: level}})
			for range limit - 1 {
				s.Jobs = append(s.Jobs, &Job{State: JobQueued})
			}
			submit := Command{Submit: &Submit{Spec: []byte(`{"shards": 1, "batch-size": 1, "epochs": 1}`)}}
			mustApply(t, s, submit)
			if err := s.Apply(s.Index+1, submit).Err; !errors.Is(err, ErrState) {
				t.Errorf("got %v beyond the limit, want ErrState", err)
			}
		})
	}
}

func TestOnlyTheHeadOfTheQueueRecordsWhyItWaits(t *testing.T) {
	s := mustApply(t, New(), Command{SetLevel: &SetLevel{Level: Level}})
	for range 3 * maxExplainedJobs {
		mustApply(t, s, Command{Submit: &Submit{Spec: []byte(`{"shards": 1, "batch-size": 1, "epochs": 1}`)}})
	}
	l := NewLeader(LeaderConfig{Timeouts: Timeouts(time.Second)}, s, 0)
	decide := func() int {
		commands := l.Decide(0, s)
		mustApply(t, s, commands...)
		return len(commands)
	}

	for i, want := range []int{maxExplainedJobs, 0} {
		if got := decide(); got != want {
			t.Errorf("decision %d: got %d commands, want %d", i, got, want)
		}
	}
	mustApply(t, s, Command{ControlJob: &ControlJob{Job: "job-1", Action: Cancel}})
	decide()
	if got := s.Jobs[maxExplainedJobs].Wait; got != WaitWorkers {
		t.Errorf("the job that has moved up: got the reason %q, want %q", got, WaitWorkers)
	}
}
