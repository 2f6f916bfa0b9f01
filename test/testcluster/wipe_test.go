package testcluster

import (
	"testing"

	"mp/protocol/mppb"
	"mp/run/job"
)

// Workers outlive a coordinator that loses its disk. The new cluster reuses worker IDs, view
// numbers and the name job-1.
func TestNewClusterIgnoresOldJobState(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	other := s
	other.Seed++
	k := New(t, Config{})
	release := k.Throttle(3)
	k.startTwoWorkers()
	id := k.Submit(other)
	old := k.WaitForJob(id, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 3 }).Job
	k.WipeCoordinator(0)
	k.StartCoordinator(0)
	if again := k.Submit(s); again != id || k.Show(id).Job.Uid == old.Uid {
		t.Fatalf("the new cluster's job is %s with the unique ID %s; the old one was %s with %s", again, k.Show(id).Job.Uid, id, old.Uid)
	}
	release()
	CheckBitIdentical(t, "after a wipe", k.Finish(id), want)
}
