package worker

import (
	"testing"

	"mp/run/metrics"
	"mp/test/testjob"
)

// A paused job's last state is hashed in the background. The digest belongs in that job's log, even
// if the worker switches jobs immediately.
func TestStateDigestGoesToItsOwnJob(t *testing.T) {
	s := testjob.Cheap(t)
	s.Epochs, s.Pictures = 1, false
	c := newTestCluster(t, s, testjob.Images(t))
	first, paused := &recordingSink{}, false
	c.sink = first
	h := c.add(func(_ *testWorker, m moment) {
		if m.phase == "after" && !paused {
			c.mu.Lock()
			defer c.mu.Unlock()
			paused = true
			c.issueView(nil, "pause")
		}
	})
	c.join()
	c.await("the checkpoint", func() bool { return c.checkpoint != "" })
	c.mu.Lock()
	saved := int(c.checkpointStep)
	c.job, c.checkpoint, c.checkpointStep, c.dir, c.sink, h.status.CaughtUp = "k", "", 0, t.TempDir(), discardSink{}, false
	c.rebalance("the next job")
	c.mu.Unlock()
	c.outcome()
	if last := first.events[len(first.events)-1]; last.Kind != metrics.KindState || last.State.Update != saved {
		t.Errorf("the first job's log ends with %+v, want its state after update %d", last, saved)
	}
}

func TestMixedDevicesReportTheirReplicas(t *testing.T) {
	s := testjob.Cheap(t)
	s.Epochs, s.Pictures = 1, false
	c := newTestCluster(t, s, testjob.Images(t))
	c.mixed = true
	a, b := c.add(nil), c.add(nil)
	c.join()
	c.outcome()
	c.mu.Lock()
	defer c.mu.Unlock()
	if x, y := a.status.Replica, b.status.Replica; x.GetUpdate() != a.status.Update || x.GetSha256() == "" || x.Sha256 != y.GetSha256() {
		t.Errorf("after update %d, the replicas are %v and %v", a.status.Update, x, y)
	}
}
