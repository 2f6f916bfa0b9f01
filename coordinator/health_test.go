package coordinator

import (
	"context"
	"strings"
	"testing"
	"time"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/test/testutil"
)

func TestFactsReflectClusterState(t *testing.T) { simulated(t, testFactsReflectClusterState) }

func testFactsReflectClusterState(t *testing.T, nw network) {
	c := nw.newCluster(t, 3, longHeartbeatTimeout)
	first := c.leader()
	job := c.submit(testSpec)
	a, b := c.startTwoWorkers()
	for _, n := range c.nodes {
		testutil.WaitUntil(t, "node "+n.cfg.ID+" has the job", func() bool {
			f := n.Facts()
			return len(f.Jobs) == 1 && f.Jobs[0].Update > 0 && f.Workers[metrics.WorkerComputing] == 2
		})
		f := n.Facts()
		hasRaftState := f.Term != 0 && f.Applied != 0 && f.Committed != 0
		if f.IsLeader != (n == first) || !hasRaftState || f.LeaderChanges != 0 {
			t.Errorf("node %s: got %+v", n.cfg.ID, f)
		}
		j := f.Jobs[0]
		isRunning := j.ID == job.Id && j.State == "running" && !j.Ended
		if !isRunning || j.Updates == 0 || !j.Saved.IsZero() {
			t.Errorf("node %s: got job %+v", n.cfg.ID, j)
		}
		if err := n.Alive(c.context()); err != nil {
			t.Errorf("node %s: %v", n.cfg.ID, err)
		}
	}
	// The fake workers report no ledger, so their samples must count as lost.
	if j := first.Facts().Jobs[0]; j.Lost == 0 {
		t.Errorf("updates without a ledger: got %+v, want lost samples", j)
	}
	b.cancel()
	testutil.WaitUntil(t, "one worker is left", func() bool { return a.inView(1) && first.Facts().Workers[metrics.WorkerComputing] == 1 })
	for _, n := range c.nodes {
		want := uint64(0)
		if n == first {
			want = 1
		}
		if got := n.Facts().Failures; got["vanished"] != want || len(got) != 6 {
			t.Errorf("node %s counts failures %v, want %d that vanished and a number for each cause", n.cfg.ID, got, want)
		}
	}
	c.stopNode(first, ErrCrash)
	c.leader()
	for _, n := range c.nodes {
		if n != first {
			testutil.WaitUntil(t, "node "+n.cfg.ID+" has seen the change", func() bool { return n.Facts().LeaderChanges > 0 })
		}
	}
}

func TestAliveDetectsBlockedLoop(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	checkAlive := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		return n.Alive(ctx)
	}
	testutil.WaitUntil(t, "it is alive", func() bool { return checkAlive() == nil })
	blocked, release := make(chan struct{}), make(chan struct{})
	if err := n.leading.Load().post(t.Context(), func() { close(blocked); <-release }); err != nil {
		t.Fatal(err)
	}
	<-blocked
	if err := checkAlive(); err == nil || !strings.Contains(err.Error(), "the leader loop") {
		t.Errorf("the leader loop is blocked: got %v", err)
	}
	n.fsm.mu.Lock()
	if err := checkAlive(); err == nil || !strings.Contains(err.Error(), "locked") {
		t.Errorf("the state is locked: got %v", err)
	}
	n.fsm.mu.Unlock()
	close(release)
	testutil.WaitUntil(t, "it is alive again", func() bool { return checkAlive() == nil })
}

// A decision to requeue a job is based on the job's state at that moment, and would undo a pause or
// resume committed before it.
func TestJobActionWaitsForPendingDecision(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	id, n := c.submit(testSpec).Id, c.leader()
	state := func() (state membership.JobState) {
		n.fsm.read(func(s *membership.State) { state = s.Job(id).State })
		return state
	}
	blocked, release := make(chan struct{}), make(chan struct{})
	if err := n.leading.Load().post(t.Context(), func() { close(blocked); <-release }); err != nil {
		t.Fatal(err)
	}
	<-blocked
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := (&clusterService{Coordinator: n.Coordinator}).Steer(ctx, &mppb.SteerRequest{Id: id, Verb: mppb.SteerRequest_PAUSE})
	if got := state(); err == nil || got == membership.JobPaused {
		t.Errorf("while the leader decides, the pause returned %v and the job is %s", err, got)
	}
	close(release)
	testutil.WaitUntil(t, "the pause follows the decision", func() bool { return state() == membership.JobPaused })
}
