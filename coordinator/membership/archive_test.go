package membership

import (
	"encoding/json"
	"testing"

	"mp/internal/rundir"
)

func TestArchivingWaitsForLogs(t *testing.T) {
	for recordedAt, want := range map[int]int{1: 100, 120: 120, 500: 200} {
		s := &State{Level: Level, JobCount: 1, Jobs: []*Job{{ID: "job-1", State: JobDone, Started: 1}}}
		applyAll(t, s, Command{SetTarget: &SetTarget{Target: TargetReplicas, Destination: "peers"}})
		later := 0
		for s.Job("job-1") != nil {
			later++
			for _, path := range rundir.LogFiles() {
				if later == recordedAt {
					applyAll(t, s, Command{File: &File{Job: "job-1", Node: "a", File: FileState{Path: path, SHA256: "s"}}})
				}
			}
			applyAll(t, s, Command{Submit: &Submit{Spec: json.RawMessage(smallSpec)}})
			s.Apply(s.Index+1, Command{Time: int64(later) * int64(logsTimeout) / 200, ControlJob: &ControlJob{Job: formatJobID(s.JobCount), Action: Cancel}})
		}
		if later != want {
			t.Errorf("logs recorded before job %d: archived after %d jobs, want %d", recordedAt, later, want)
		}
	}
}
