package faultcluster

import (
	"testing"
	"testing/synctest"
	"time"

	"mp/protocol/mppb"
)

func TestWaitUntilFinishedLimitsOnlyTheTimeWithoutProgress(t *testing.T) {
	for stepTime, wantDone := range map[time.Duration]bool{4 * time.Second: true, 6 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			f := &Cluster{Job: &mppb.Job{State: mppb.Job_RUNNING}}
			jobs := []*mppb.Job{{State: mppb.Job_RUNNING, Update: 1}, {State: mppb.Job_RUNNING, Update: 2}, {State: mppb.Job_DONE, Update: 3}}
			for i, j := range jobs {
				defer time.AfterFunc(time.Duration(i+1)*stepTime, func() {
					f.Mu.Lock()
					defer f.Mu.Unlock()
					f.Job = j
				}).Stop()
			}

			if _, err := f.WaitUntilFinished(t.Context(), 5*time.Second); (err == nil) != wantDone {
				t.Errorf("steps of %s: got the error %v, want success: %v", stepTime, err, wantDone)
			}
		})
	}
}
