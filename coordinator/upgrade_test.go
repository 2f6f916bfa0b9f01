package coordinator

import (
	"context"
	"fmt"
	"testing"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// Commands that earlier versions cannot apply are not proposed until every coordinator supports
// them.
func TestNewCommandsWaitForEveryCoordinator(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *Config) { cfg.hooks.oldVersion = cfg.ID != "a" })
	level := func() (level uint32) {
		c.leader().fsm.read(func(s *membership.State) { level = s.Level })
		return level
	}
	testutil.WaitUntil(t, "a leader has queried its peers", func() bool {
		loop := c.leader().leading.Load()
		if loop == nil {
			return false
		}
		ctx, cancel := context.WithTimeout(c.context(), failAfter)
		defer cancel()
		loop.raiseLevel(ctx) // the leader's own attempt may not have finished yet
		return !loop.allPeersSupportLevel(c.context())
	})
	if got := level(); got != 0 {
		t.Errorf("the cluster has level %d while two coordinators have none", got)
	}
	for _, n := range c.nodes[1:] { // a rolling upgrade
		c.stopNode(n, nil)
		n.cfg.hooks.oldVersion = false
		c.startNode(n)
		testutil.WaitUntil(t, "the node is ready", func() bool { return n.Ready() == nil })
	}
	testutil.WaitUntil(t, "the cluster level is raised", func() bool { return level() == membership.Level })
}

// An upgraded coordinator has the old workers save the job and then removes them. They may predate
// worker credentials.
func TestUpgradeCheckpointsJob(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) {
		longHeartbeatTimeout(cfg)
		cfg.Version = "v1"
	})
	version := func(v string) func(*mppb.Hello) { return func(h *mppb.Hello) { h.Version = v } }
	refused := func(w *testWorker) (kind mppb.Refusal_Kind) {
		testutil.WaitUntil(t, "the worker is refused", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			kind = w.refusal.GetKind()
			return w.refusal != nil
		})
		return kind
	}
	job := c.submit(testSpec).Id
	old := c.startWorker("cpu:0", version("v1"))
	testutil.WaitUntil(t, "the worker trains", func() bool { return old.inView(1) && c.show(job).Job.Update > 0 })
	n := c.nodes[0]
	c.stopNode(n, nil)
	n.cfg.Version = "v2"
	c.startNode(n)
	testutil.WaitUntil(t, "the view requests a checkpoint", func() bool { _, v := old.current(); return v.GetSave() })
	if kind := refused(c.startWorker("cpu:1", version("v2"))); kind != mppb.Refusal_LATER {
		t.Errorf("a worker of the next version got %s while the job is saved, want LATER", kind)
	}
	update := 0
	old.withLock(func(w *testWorker) { update = int(w.status.Update) })
	if err := c.uploadCheckpointAs("", job, fmt.Sprintf("update-%08d", update), update); err != nil {
		t.Fatalf("upload the checkpoint: %v", err)
	}
	if kind := refused(old); kind != mppb.Refusal_DRAINED {
		t.Errorf("the worker got %s when the job is saved, want DRAINED", kind)
	}
	next := c.startWorker("cpu:1", version("v2"))
	testutil.WaitUntil(t, "the job resumes", func() bool { return next.inView(1) })
	if _, v := next.current(); v.Job != job || v.CheckpointUpdate != uint64(update) {
		t.Errorf("got %s from update %d, want %s from %d", v.Job, v.CheckpointUpdate, job, update)
	}
	if kind := refused(c.startWorker("cpu:0", version("v1"))); kind != mppb.Refusal_CONFIGURATION {
		t.Errorf("a new worker of the old version got %s, want CONFIGURATION", kind)
	}
}
