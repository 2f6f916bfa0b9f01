package membership

import (
	"errors"
	"fmt"
	"testing"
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
