package runfiles

import (
	"slices"
	"testing"

	"mp/coordinator/membership"
)

// fixedNode is a Node that only reports its role and its jobs.
type fixedNode struct {
	Node
	replayIndex uint64
	isLeader    bool
	jobs        []*membership.Job
}

func (n fixedNode) Status() NodeStatus {
	return NodeStatus{IsLeader: n.isLeader, ReplayIndex: n.replayIndex}
}

func (n fixedNode) ReadState(fn func(*membership.State)) { fn(&membership.State{Jobs: n.jobs}) }

func TestFollowersStreamOnlyLogsOfStartedJobs(t *testing.T) {
	jobs := []*membership.Job{
		{ID: "job-1", State: membership.JobCanceled, Started: 1},
		{ID: "job-2", State: membership.JobCanceled},
		{ID: "job-3", State: membership.JobQueued},
	}
	for isLeader, want := range map[bool][]string{true: {"job-1", "job-2"}, false: {"job-1"}} {
		svc := &Service{node: fixedNode{isLeader: isLeader, jobs: jobs}}
		if got := svc.OpenLogs(); !slices.Equal(got, want) {
			t.Errorf("leader %t: got %q, want %q", isLeader, got, want)
		}
	}
}

func TestLeaderListsJobsBeforeItsFirstCommand(t *testing.T) {
	jobs := []*membership.Job{{ID: "job-1", State: membership.JobRunning, Started: 1}}
	for isLeader, want := range map[bool][]string{true: {"job-1"}, false: nil} {
		svc := &Service{node: fixedNode{isLeader: isLeader, jobs: jobs, replayIndex: 1}}
		if got := svc.OpenLogs(); !slices.Equal(got, want) {
			t.Errorf("leader %t: got %q, want %q", isLeader, got, want)
		}
		if got := svc.unfinishedRuns(); len(got) != len(want) {
			t.Errorf("leader %t: got the unfinished runs %q, want %q", isLeader, got, want)
		}
	}
}
