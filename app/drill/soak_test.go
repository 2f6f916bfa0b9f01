package drill

import (
	"testing"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/run/job"
)

func TestSoakMeasuresRebalancedEpochsButNotThoseWithFewerWorkers(t *testing.T) {
	const epochs, updatesPerEpoch = 100, 10
	cluster := &faultcluster.Cluster{Job: &mppb.Job{Updates: epochs * updatesPerEpoch}}
	soak := soakRun{drillRun: &drillRun{Cluster: cluster, spec: job.Spec{Epochs: epochs}}}
	last := faultcluster.Commit{At: time.Unix(1, 0)}
	finishEpoch := func(took time.Duration, workers uint32, topic string) {
		last = faultcluster.Commit{At: last.At.Add(took), Update: last.Update + updatesPerEpoch, Workers: workers}
		cluster.Commits = append(cluster.Commits, last)
		cluster.Events = append(cluster.Events, &mppb.Event{Topic: topic})
		soak.updateGoodput()
	}
	for range 3 { // the first only starts the clock
		finishEpoch(10*time.Second, 3, membership.TopicView)
	}
	finishEpoch(15*time.Second, 2, membership.TopicLeave)
	for range 6 {
		finishEpoch(15*time.Second, 2, membership.TopicCheckpoint)
	}
	if got := soak.goodput.Report(last.At); got.StepSeconds != 1 || got.UsefulSeconds != 90 || got.WallSeconds != 125 {
		t.Errorf("got %+v, want 90 of 125 s at 1 s per step", got)
	}
}

func TestSoakDoesNotTakeALateReportForARecovery(t *testing.T) {
	faultAt := time.Unix(1, 0)
	cluster := &faultcluster.Cluster{Commits: []faultcluster.Commit{{At: faultAt.Add(30 * time.Millisecond)}}}
	cluster.FailAfter = time.Second
	soak := soakRun{drillRun: &drillRun{Cluster: cluster}}
	if got := soak.timeToRecover(faultAt); got != 0 {
		t.Errorf("recovered after %v without a new step", got)
	}
	cluster.Commits = append(cluster.Commits, faultcluster.Commit{At: faultAt.Add(2030 * time.Millisecond)})
	if got := soak.timeToRecover(faultAt); got != 2*time.Second {
		t.Errorf("recovered after %v, want 2s", got)
	}
}
