package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

func TestSingleNodeRecoversFromFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	n := c.leader()
	job := c.submit(testSpec)
	a, _ := c.startTwoWorkers()
	id, view := a.current()
	n.faults.full.Store(true)
	testutil.WaitUntil(t, "the node steps down", func() bool { return n.logs.failureCause() != "" && !n.IsLeader() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	err := client.CallLeader(ctx, c.client(), func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: job.Id, Verb: mppb.SteerRequest_CHECK_COPY})
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "the disk that contains "+n.cfg.DataDir) {
		t.Errorf("got %v, want an error that names the disk", err)
	}
	// The workers keep training, and nothing is lost once there is space again.
	step := func() uint64 { a.mu.Lock(); defer a.mu.Unlock(); return a.status.Update }
	before := step()
	n.faults.full.Store(false)
	testutil.WaitUntil(t, "the node is the leader again", n.IsLeader)
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > before })
	if newID, newView := a.current(); newID != id || newView.Number != view.Number {
		t.Errorf("got worker %d in view %d, want worker %d in view %d", newID, newView.Number, id, view.Number)
	}
	testutil.WaitUntil(t, "the event is logged", func() bool {
		return strings.Contains(c.eventLog(n), "coordinator a could not write its raft log")
	})
}

func TestFullLeaderDiskTriggersElection(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	first := c.leader()
	job := c.submit(testSpec)
	a := c.startWorker("cpu:0")
	testutil.WaitUntil(t, "the worker trains", func() bool { return a.inView(1) })
	first.faults.full.Store(true)
	start := time.Now()
	c.leader(first)
	t.Logf("leader's disk full: new leader after %s", time.Since(start).Round(time.Millisecond))
	update := c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	first.faults.full.Store(false)
	testutil.WaitUntil(t, "the old leader catches up", func() bool { j, err := first.Job(job.Id); return err == nil && j.Update > update })
}

// With pipelined replication, about every second rejected write ends the replication to that follower.
func TestFollowerCatchesUpAfterRejectedWrites(t *testing.T) {
	simulated(t, testFollowerCatchesUpAfterRejectedWrites)
}

func testFollowerCatchesUpAfterRejectedWrites(t *testing.T, nw network) {
	c := nw.newCluster(t, 3, nil)
	leader := c.leader()
	follower := c.nodes[(slices.Index(c.nodes, leader)+1)%len(c.nodes)]
	testutil.WaitUntil(t, "the follower knows the leader", func() bool { id, _ := follower.Leader(); return id == leader.cfg.ID })
	leaderRaft := leader.raftNode.Load().raft
	for range 20 {
		gate := make(chan struct{})
		follower.faults.block.Store(&gate)
		for range 4 { // these entries queue up behind the blocked write
			if err := leaderRaft.Barrier(0).Error(); err != nil {
				t.Error(err)
			}
		}
		follower.faults.full.Store(true)
		follower.faults.block.Store(nil)
		close(gate)
		testutil.WaitUntil(t, "the follower rejects a write", func() bool { return follower.logs.failureCause() != "" })
		follower.faults.full.Store(false)
		testutil.WaitUntil(t, "the follower catches up", func() bool {
			last, err := follower.logs.LastIndex()
			return err == nil && last == leaderRaft.LastIndex()
		})
	}
}

func TestHungLeaderDiskTriggersElection(t *testing.T) {
	simulated(t, testHungLeaderDiskTriggersElection)
}

func testHungLeaderDiskTriggersElection(t *testing.T, nw network) {
	c := nw.newCluster(t, 3, nil)
	first := c.leader()
	job := c.submit(testSpec)
	a := c.startWorker("cpu:0")
	testutil.WaitUntil(t, "the worker trains", func() bool { return a.inView(1) })
	id, _ := a.current()
	gate := make(chan struct{})
	first.faults.block.Store(&gate)
	start := time.Now()
	c.leader(first)
	took := time.Since(start)
	t.Logf("leader's disk hung: new leader after %s", took.Round(time.Millisecond))
	if took > 4*failAfter {
		t.Errorf("got a new leader after %s, want at most %s", took, 4*failAfter)
	}
	update := c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	if newID, _ := a.current(); newID != id {
		t.Errorf("got worker ID %d, want %d", newID, id)
	}
	first.faults.block.Store(nil)
	close(gate)
	testutil.WaitUntil(t, "the old leader catches up", func() bool { j, err := first.Job(job.Id); return err == nil && j.Update > update })
	if id, _ := first.Leader(); id == first.cfg.ID {
		t.Error("the old leader still considers itself the leader")
	}
}

func TestLeadershipTransferTimesOutWhileRaftIsBlocked(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 3, nil)
		leader := c.leader()
		leaderRaft := leader.raftNode.Load().raft
		gate := make(chan struct{})
		leader.faults.block.Store(&gate)
		go leaderRaft.Barrier(0)
		testutil.WaitUntil(t, "the disk hangs", func() bool { return leader.logs.pendingWriteDuration() > 0 })
		unblock := sync.OnceFunc(func() { close(gate) })
		defer unblock()
		time.AfterFunc(testTimeout, unblock)
		if err := leader.transferLeadership(leaderRaft); !errors.Is(err, raft.ErrEnqueueTimeout) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

// A slow disk delays decisions but causes no heartbeat timeouts.
func TestSlowDiskCausesNoWorkerFailures(t *testing.T) {
	simulated(t, testSlowDiskCausesNoWorkerFailures)
}

func testSlowDiskCausesNoWorkerFailures(t *testing.T, nw network) {
	c := nw.newCluster(t, 1, nil)
	n := c.leader()
	job := c.submit(testSpec)
	a, _ := c.startTwoWorkers()
	_, view := a.current()
	for i := range 2 { // each write exceeds the heartbeat timeout
		gate := make(chan struct{})
		n.faults.block.Store(&gate)
		submitted := make(chan error, 1)
		go func() {
			submitted <- c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
				_, err := cluster.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(testSpec), Directory: fmt.Sprint("other-", i)})
				return err
			})
		}()
		testutil.WaitUntil(t, "the disk hangs", func() bool { return n.logs.pendingWriteDuration() > failAfter*6/5 })
		n.faults.block.Store(nil)
		close(gate)
		if err := <-submitted; err != nil {
			t.Errorf("a job submitted meanwhile: %v", err)
		}
		update := c.show(job.Id).Job.Update
		testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	}
	if _, now := a.current(); now.Number != view.Number {
		t.Errorf("got view %d, want still %d: %s", now.Number, view.Number, now.Reason)
	}
	if s := c.show(job.Id); s.Job.State != mppb.Job_RUNNING || len(s.Workers) != 2 {
		t.Errorf("got %v, want a running job with 2 workers", s)
	}
}

// A leader in a network partition must not block the cluster.
func TestPartitionedLeaderStepsDown(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	first := c.leader()
	job := c.submit(testSpec)
	a := c.startWorker("cpu:0")
	testutil.WaitUntil(t, "the worker trains", func() bool { return a.inView(1) })
	id, _ := a.current()
	first.raftNode.Load().streams.setPaused(true)
	start := time.Now()
	testutil.WaitUntil(t, "the leader steps down", func() bool { return !first.IsLeader() })
	second := c.leader(first)
	t.Logf("leader partitioned: new leader after %s", time.Since(start).Round(time.Millisecond))
	update := c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	first.raftNode.Load().streams.setPaused(false)
	testutil.WaitUntil(t, "the old leader is a follower", func() bool {
		j, err := first.Job(job.Id)
		leader, _ := first.Leader()
		isFollower := leader != "" && leader != first.cfg.ID
		return err == nil && j.Update > update && isFollower
	})
	if newID, _ := a.current(); newID != id {
		t.Errorf("got worker ID %d, want %d; the leader is %s", newID, id, second.cfg.ID)
	}
}
