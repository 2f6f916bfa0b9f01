package coordinator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

func TestSingleNodeRunsJob(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	n := c.leader()
	job := c.submit(testSpec)
	a, b := c.startTwoWorkers()
	testutil.WaitUntil(t, "progress is recorded", func() bool { return c.show(job.Id).Job.Update > 5 })
	again := c.submit(testSpec)
	if again.Id != job.Id {
		t.Errorf("repeated Submit: got %s, want %s", again.Id, job.Id)
	}
	d := c.show(job.Id)
	if len(d.Workers) != 2 || d.Workers[0].Phase != mppb.Phase_COMPUTING || d.Job.State != mppb.Job_RUNNING {
		t.Errorf("got %v, want a running job with 2 training workers", d)
	}
	// A restart of the node preserves the worker IDs and the view.
	id, view := a.current()
	c.stopNode(n, ErrCrash)
	c.startNode(n)
	testutil.WaitUntil(t, "the worker has reconnected", func() bool { a.mu.Lock(); defer a.mu.Unlock(); return len(a.ids) == 2 })
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > d.Job.Update+5 })
	if newID, newView := a.current(); newID != id || newView.Number != view.Number {
		t.Errorf("got worker %d in view %d, want worker %d in view %d", newID, newView.Number, id, view.Number)
	}
	// A worker drains.
	b.withLock(func(w *testWorker) { w.status.Leaving = true })
	if err := <-b.done; err == nil || b.refusal.GetKind() != mppb.Refusal_DRAINED {
		t.Errorf("drained: got %v, %v", b.refusal, err)
	}
	b.done <- nil
	testutil.WaitUntil(t, "the other worker has all shards", func() bool { return a.inView(1) })
	if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		j, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: job.Id, Verb: mppb.SteerRequest_CANCEL})
		if err == nil && j.State != mppb.Job_CANCELLED {
			t.Errorf("state is %s after cancel", j.State)
		}
		return err
	}); err != nil {
		t.Error(err)
	}
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: job.Id, Verb: mppb.SteerRequest_RESUME})
		return err
	})
	if status.Code(err) != codes.FailedPrecondition {
		t.Errorf("resume after cancel: %v, want FAILED_PRECONDITION", err)
	}
}

func TestJobSurvivesCoordinatorFailures(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	first := c.leader()
	job := c.submit(testSpec)
	a, b := c.startTwoWorkers()
	id, view := a.current()

	c.stopNode(first, ErrCrash)
	crashed := time.Now()
	second := c.leader()
	change := time.Since(crashed)
	testutil.WaitUntil(t, "both workers have reconnected", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		b.mu.Lock()
		defer b.mu.Unlock()
		return a.welcomed.After(crashed) && b.welcomed.After(crashed)
	})
	back := time.Since(crashed)
	update := c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses", func() bool { return c.show(job.Id).Job.Update > update })
	t.Logf("leader killed: new leader after %s, workers reconnected after %s", change.Round(time.Millisecond), back.Round(time.Millisecond))
	if newID, newView := a.current(); newID != id || newView.Number != view.Number {
		t.Errorf("after a leader change: got worker %d in view %d, want worker %d in view %d", newID, newView.Number, id, view.Number)
	}

	// The old leader rejoins as a follower.
	c.startNode(first)
	testutil.WaitUntil(t, "the old leader has caught up", func() bool {
		_, err := first.Job(job.Id)
		return err == nil && !first.IsLeader()
	})
	testutil.WaitUntil(t, "all are ready", func() bool { return readiness(c.nodes...) == nil })
	// A follower's crash has no effect on the workers.
	var follower *testNode
	for _, n := range c.nodes {
		if n != second && n != first {
			follower = n
		}
	}
	c.stopNode(follower, ErrCrash)
	update = c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses without a follower", func() bool { return c.show(job.Id).Job.Update > update+3 })
	if newID, newView := a.current(); newID != id || newView.Number != view.Number {
		t.Errorf("after a follower crash: got worker %d in view %d, want worker %d in view %d", newID, newView.Number, id, view.Number)
	}
	// A graceful shutdown transfers leadership.
	c.startNode(follower)
	testutil.WaitUntil(t, "the follower knows the leader", func() bool { id, _ := follower.Leader(); return id != "" })
	stopped := time.Now()
	c.stopNode(second, nil)
	c.leader(second)
	t.Logf("leader stopped gracefully: new leader after %s", time.Since(stopped).Round(time.Millisecond))
	// The job continues after all nodes crash and restart.
	for _, n := range c.nodes {
		c.stopNode(n, ErrCrash)
	}
	for i, n := range c.nodes {
		c.startNode(n)
		if i == 0 { // no quorum yet
			if err := n.Ready(); err == nil {
				t.Errorf("coordinator %s is ready without a leader", n.cfg.ID)
			}
		}
	}
	c.leader()
	update = c.show(job.Id).Job.Update
	testutil.WaitUntil(t, "the job progresses after a full restart", func() bool { return c.show(job.Id).Job.Update > update })
	if newID, _ := a.current(); newID != id {
		t.Errorf("after a full restart: got worker %d, want %d", newID, id)
	}
	// Every node serves the event log from its start.
	for _, n := range c.nodes {
		testutil.WaitUntil(t, "the event log is available on "+n.cfg.ID, func() bool { return c.eventLog(n) != "" })
		if s := c.eventLog(n); !strings.HasPrefix(s, "1 ") || !strings.Contains(s, "submitted") {
			t.Errorf("coordinator %s: got events %q, want them from number 1, with the submission", n.cfg.ID, s)
		}
	}
}

// readiness returns the error of the first node that is not ready.
func readiness(nodes ...*testNode) error {
	for _, n := range nodes {
		if err := n.Ready(); err != nil {
			return err
		}
	}
	return nil
}

// eventLog returns one node's events as text.
func (c *testCluster) eventLog(n *testNode) string {
	var b strings.Builder
	err := c.clientAt(n.cfg.Listen).Do(c.context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := mppb.NewClusterClient(conn).Events(ctx, &mppb.EventsRequest{})
		for err == nil {
			var e *mppb.Event
			if e, err = stream.Recv(); err == nil {
				b.WriteString(strings.Join([]string{fmt.Sprint(e.Sequence), e.Topic, e.Text, ""}, " "))
			}
		}
		return err
	})
	if err != nil && err.Error() != "EOF" {
		c.t.Fatal(err)
	}
	return b.String()
}

func TestDisconnectIsDetectedImmediately(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, longHeartbeatTimeout)
	c.submit(testSpec)
	a, b := c.startTwoWorkers()
	b.cancel()
	testutil.WaitUntil(t, "the other worker has all shards", func() bool { return a.inView(1) })
	if _, v := a.current(); !strings.Contains(v.Reason, "vanished") {
		t.Errorf("got reason %q, want one with \"vanished\"", v.Reason)
	}
}

func TestHeartbeatTimeoutFencesWorker(t *testing.T) { simulated(t, testHeartbeatTimeoutFencesWorker) }

func testHeartbeatTimeoutFencesWorker(t *testing.T, nw network) {
	c := nw.newCluster(t, 1, nil)
	c.submit(testSpec)
	a, b := c.startTwoWorkers()
	b.withLock(func(nw *testWorker) { nw.muted = true })
	start := time.Now()
	testutil.WaitUntil(t, "the other worker has all shards", func() bool { return a.inView(1) })
	took := time.Since(start)
	t.Logf("heartbeats stopped: next view after %s", took.Round(time.Millisecond))
	if took > failAfter*3/2 {
		t.Errorf("got the next view after %s, want about %s", took, failAfter)
	}
	<-b.done
	b.done <- nil
	if b.refusal.GetKind() != mppb.Refusal_FENCED || !strings.Contains(b.refusal.Text, "no heartbeat") {
		t.Errorf("got refusal %v, want FENCED", b.refusal)
	}
	// It rejoins with a new ID.
	old, _ := b.current()
	again := c.startWorker("cpu:1", func(h *mppb.Hello) { h.Previous = old })
	testutil.WaitUntil(t, "the worker has rejoined", func() bool { return again.inView(2) })
	if id, _ := again.current(); id == old {
		t.Errorf("got the old ID %d, want a new one", id)
	}
}

func TestInvalidSessionsAndRequestsAreRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *Config) { cfg.Version, cfg.Token = "v1", "secret" })
	hello := func(change func(*mppb.Hello)) *mppb.FromWorker {
		h := &mppb.Hello{
			Protocol: mppb.Protocol, Version: "v1", Host: "h", Machine: "m", Device: "cpu:0", Address: "h:1", Token: "secret",
			Data: &testData,
		}
		change(h)
		return &mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: h}}
	}
	c.leader()
	bare, err := client.Connect(client.ClientConfig{FailAfter: testTimeout}, c.nodes[0].cfg.Listen) // without a token in the metadata
	if err != nil {
		t.Fatal(err)
	}
	defer bare.Close()
	for _, tc := range []struct {
		name   string
		first  *mppb.FromWorker
		second *mppb.FromWorker
		text   string     // expected in the Refusal
		code   codes.Code // or the expected status of the stream
	}{
		{"version", hello(func(h *mppb.Hello) { h.Version = "v2" }), nil, "version mismatch: cpu:0 on host h runs v2", 0},
		{"token", hello(func(h *mppb.Hello) { h.Token = "guess" }), nil, "token", 0},
		{"long name", hello(func(h *mppb.Hello) { h.Name = strings.Repeat("x", 5000) }), nil, "5000 bytes", 0},
		{"no hello", &mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: &mppb.Status{}}}, nil, "", codes.InvalidArgument},
		{"empty", &mppb.FromWorker{}, nil, "", codes.InvalidArgument},
		{"too long", hello(func(h *mppb.Hello) { h.Name = strings.Repeat("x", 5<<20) }), nil, "", codes.ResourceExhausted},
		{"two hellos", hello(func(h *mppb.Hello) {}), hello(func(h *mppb.Hello) {}), "", codes.InvalidArgument},
	} {
		stream, err := mppb.NewControlClient(bare).Session(c.context(), grpc.MaxCallSendMsgSize(64<<20))
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(tc.first); err != nil {
			t.Fatal(err)
		}
		if tc.second != nil {
			stream.Send(tc.second)
		}
		var text string
		for err == nil {
			var m *mppb.ToWorker
			if m, err = stream.Recv(); err == nil && m.GetRefusal() != nil {
				text = m.GetRefusal().Text
			}
		}
		switch {
		case tc.text != "" && (!strings.Contains(text, tc.text) || !errors.Is(err, io.EOF)):
			t.Errorf("%s: got refusal %q, end %v; want %q and EOF", tc.name, text, err, tc.text)
		case tc.text == "" && status.Code(err) != tc.code:
			t.Errorf("%s: got %v, want %s", tc.name, err, tc.code)
		}
	}
	// Other RPCs are checked too.
	if _, err := mppb.NewClusterClient(bare).Jobs(c.context(), &mppb.JobsRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Jobs without a token: %v", err)
	}
	for name, req := range map[string]*mppb.SubmitRequest{
		"no JSON": {Spec: []byte("shards: 4")}, "no shards": {Spec: []byte(`{"shards": 0}`)},
		"long": {Spec: []byte(`{"name": "` + strings.Repeat("x", maxSpecBytes) + `"}`)}, "path": {Spec: []byte(testSpec), Directory: "../x"},
	} {
		if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
			_, err := cluster.Submit(ctx, req)
			return err
		}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("Submit %s: %v, want INVALID_ARGUMENT", name, err)
		}
	}
}

// A client that lost the response may retry at the next leader.
func TestSubmitIsIdempotentAcrossLeaders(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	submit := func(key string) (job *mppb.Job) {
		if err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
			job, err = cluster.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(testSpec), Key: key})
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return job
	}
	n := c.leader()
	first := submit("a")
	c.stopNode(n, ErrCrash)
	if again := submit("a"); again.Id != first.Id {
		t.Errorf("retry at the next leader: got %s, want %s", again.Id, first.Id)
	}
	if other := submit("b"); other.Id == first.Id {
		t.Errorf("a request with another key returned the same job")
	}
}
