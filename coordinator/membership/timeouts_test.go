package membership

import (
	"testing"
	"time"
)

func TestLongFailAfterDoesNotDelayTheFirstJob(t *testing.T) {
	l := NewLeader(LeaderConfig{Timeouts: Timeouts(time.Minute), MinWorkers: 1}, &State{}, 0)
	if l.waitForMoreWorkers(time.Second, &Job{}, 1, "") == "" {
		t.Error("the job does not wait for more workers")
	}
	if reason := l.waitForMoreWorkers(10*time.Second, &Job{}, 1, ""); reason != "" {
		t.Errorf("after 10 s, the job is still %s", reason)
	}
}
