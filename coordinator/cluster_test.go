package coordinator

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/test/testutil"
)

const (
	failAfter   = 2 * time.Second // twice the default, because tests share the CPUs
	testTimeout = 3 * time.Minute // for conditions that must eventually hold
)

// TestMain raises the parallelism regardless of the CPU count, because cluster tests mostly wait.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "16"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// longHeartbeatTimeout sets the heartbeat timeout above testTimeout. A busy machine then causes no
// false failures, and a test that expects immediate detection cannot pass through the timeout.
func longHeartbeatTimeout(cfg *Config) {
	t, short := membership.Timeouts(2*testTimeout), membership.Timeouts(failAfter)
	t.Heartbeat, t.Progress, t.Election, t.Settle = short.Heartbeat, short.Progress, short.Election, short.Progress
	cfg.Timeouts = &t
}

// testNode is a coordinator that can be killed and started again.
type testNode struct {
	*Coordinator
	cfg    Config
	faults *faultyStore
	stop   context.CancelCauseFunc // nil while the node is stopped
	done   chan error
}

// testCluster is a cluster of coordinators in this process.
type testCluster struct {
	t          *testing.T
	network    network
	trust      *trust.Authority // nil: plain TCP
	nodes      []*testNode
	credential string // sent with uploads

	mu      sync.Mutex
	events  []string
	clients map[string]*client.Client // by address; the client for "" follows the leader
}

// simulated runs a test in a synctest bubble. The clock advances only while every goroutine is blocked, so time limits hold
// exactly however busy the machine is. Clusters of such a test need a memoryNetwork: waiting on a socket would stop the clock.
func simulated(t *testing.T, test func(*testing.T, network)) {
	t.Parallel()
	defer func() {
		// After Shutdown raft leaves connections open and futures unanswered, which synctest reports once the test is over.
		if p := recover(); p != nil && !strings.Contains(fmt.Sprint(p), "main bubble goroutine has exited") {
			panic(p)
		}
	}()
	synctest.Test(t, func(t *testing.T) { test(t, memoryNetwork(t)) })
}

// network connects the members of a cluster.
type network struct {
	listen func() net.Listener
	reopen func(address string) net.Listener // for a node that restarts; only in memory
	dial   func(ctx context.Context, address string) (net.Conn, error)
}

func memoryNetwork(t *testing.T) network {
	var listeners sync.Map
	port := 0
	open := func(address string) net.Listener {
		l := memoryListener{bufconn.Listen(1 << 18), tcpAddr(address)}
		listeners.Store(address, l.Listener)
		return l
	}
	return network{
		listen: func() net.Listener {
			port++
			return open(fmt.Sprint("127.0.0.1:", port))
		},
		reopen: open,
		dial: func(ctx context.Context, address string) (net.Conn, error) {
			l, ok := listeners.Load(address)
			if !ok {
				t.Errorf("dial %s: not a member of the cluster", address)
				return nil, net.ErrClosed
			}
			return l.(*bufconn.Listener).DialContext(ctx)
		},
	}
}

type memoryListener struct {
	*bufconn.Listener
	address net.Addr
}

func (l memoryListener) Addr() net.Addr { return l.address }

// newCluster starts coordinators that communicate over TCP.
func newCluster(t *testing.T, size int, change func(*Config)) *testCluster {
	t.Helper()
	return network{listen: func() net.Listener { return testutil.Listen(t) }, dial: trust.DialTCP}.newCluster(t, size, change)
}

func (nw network) newCluster(t *testing.T, size int, change func(*Config)) *testCluster {
	t.Helper()
	c := &testCluster{t: t, network: nw, clients: map[string]*client.Client{}}
	var listeners []net.Listener
	var peers []Peer
	for i := range size {
		l := nw.listen()
		listeners = append(listeners, l)
		peers = append(peers, Peer{ID: string(rune('a' + i)), Address: l.Addr().String()})
	}
	for i, l := range listeners {
		dir := t.TempDir()
		cfg := DefaultConfig()
		cfg.ID, cfg.Listen, cfg.Listener = peers[i].ID, peers[i].Address, l
		cfg.DataDir, cfg.RunsDir, cfg.FailAfter = filepath.Join(dir, "raft"), filepath.Join(dir, "runs"), failAfter
		if size > 1 {
			cfg.Peers = peers
		}
		if os.Getenv("MPTEST_LOG") != "" {
			cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("on", cfg.ID)
		}
		cfg.OnEvent = c.recordEvent
		n := &testNode{cfg: cfg, faults: newFaultyStore()}
		n.cfg.hooks.logs, n.cfg.hooks.dial = n.faults.wrap, nw.dial
		if change != nil {
			change(&n.cfg)
		}
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		c.startNode(n)
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			c.stopNode(n, nil)
		}
		if t.Failed() {
			t.Logf("events: %q", c.events)
		}
	})
	return c
}

func (c *testCluster) recordEvent(e *mppb.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events = append(c.events, fmt.Sprintf("%s: %s", e.Topic, e.Text))
}

func (c *testCluster) startNode(n *testNode) {
	c.t.Helper()
	node, err := New(n.cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	n.cfg.Listener = nil // the next start listens at the same address
	ctx, cancel := context.WithCancelCause(context.Background())
	n.Coordinator, n.stop, n.done = node, cancel, make(chan error, 1)
	go func() { n.done <- node.Run(ctx) }()
}

// stopNode stops a node. The cause ErrCrash simulates a crash.
func (c *testCluster) stopNode(n *testNode, cause error) {
	c.t.Helper()
	if n.stop == nil {
		return
	}
	n.stop(cause)
	n.stop = nil
	select {
	case err := <-n.done:
		if err != nil {
			c.t.Errorf("coordinator %s: %v", n.cfg.ID, err)
		}
	case <-time.After(testTimeout):
		var stacks strings.Builder
		pprof.Lookup("goroutine").WriteTo(&stacks, 1)
		c.t.Fatalf("coordinator %s did not stop\n%s", n.cfg.ID, &stacks)
	}
}

// leader waits for a leader other than the given nodes.
func (c *testCluster) leader(except ...*testNode) *testNode {
	c.t.Helper()
	var leader *testNode
	testutil.WaitUntil(c.t, "a leader is elected", func() bool {
		for _, n := range c.nodes {
			if n.stop != nil && n.IsLeader() && !slices.Contains(except, n) {
				leader = n
				return true
			}
		}
		return false
	})
	return leader
}

func (c *testCluster) addresses() []string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.cfg.Listen)
	}
	return all
}

// client returns a client that follows the leader.
func (c *testCluster) client() *client.Client { return c.cachedClient("", c.addresses()...) }

// clientAt returns a client for one node.
func (c *testCluster) clientAt(address string) *client.Client {
	return c.cachedClient(address, address)
}

func (c *testCluster) cachedClient(key string, addresses ...string) *client.Client {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if client := c.clients[key]; client != nil {
		return client
	}
	client := c.newClient(addresses...)
	c.clients[key] = client
	return client
}

func (c *testCluster) newClient(addresses ...string) *client.Client {
	return c.newClientAs(trust.Client, addresses...)
}

func (c *testCluster) newClientAs(role trust.Role, addresses ...string) *client.Client {
	c.t.Helper()
	client, err := client.NewClient(client.ClientConfig{
		Addresses: addresses, FailAfter: failAfter, Token: c.nodes[0].cfg.Token, Dial: c.dial(role),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { client.Close() })
	return client
}

// dial returns a dialer that authenticates with the given role.
func (c *testCluster) dial(role trust.Role) func(context.Context, string) (net.Conn, error) {
	c.t.Helper()
	if c.trust == nil {
		return c.network.dial
	}
	i, err := c.trust.Identity(trust.Principal{Role: role, Name: "test"})
	if err != nil {
		c.t.Fatal(err)
	}
	return i.WrapDialer(c.network.dial, trust.Coordinator)
}

func (c *testCluster) context() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	c.t.Cleanup(cancel)
	return ctx
}

// callLeader runs f against the leader.
func (c *testCluster) callLeader(f func(context.Context, mppb.ClusterClient) error) error {
	return c.client().Do(c.context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return f(ctx, mppb.NewClusterClient(conn))
	})
}

const testSpec = `{"name": "test", "shards": 4, "batch-size": 4, "epochs": 1000, "keep-checkpoints": 2}`

var testData = mppb.Dataset{TrainSha256: "train", ValSha256: "val", TrainImages: 4000, ValImages: 10, Classes: 3}

func (c *testCluster) submit(spec string) *mppb.Job {
	c.t.Helper()
	var job *mppb.Job
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		job, err = cluster.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(spec), Directory: "run"})
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return job
}

func (c *testCluster) show(id string) *mppb.JobDetail {
	c.t.Helper()
	var detail *mppb.JobDetail
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		detail, err = cluster.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return detail
}

// testWorker is a fake worker that implements the session protocol without training.
type testWorker struct {
	hello      *mppb.Hello
	cancel     context.CancelFunc
	done       chan error
	client     *client.Client
	disconnect chan struct{} // breaks the connection, once

	mu       sync.Mutex
	muted    bool
	status   *mppb.Status
	view     *mppb.View
	seen     []*mppb.View
	ids      []uint64
	refusal  *mppb.Refusal
	welcomed time.Time
}

func (c *testCluster) startWorker(device string, change ...func(*mppb.Hello)) *testWorker {
	w := &testWorker{
		hello: &mppb.Hello{
			Protocol: mppb.Protocol, Host: "host", Machine: "machine", Device: device, Address: "127.0.0.1:1" + device[len(device)-1:],
			Data: &testData, Name: "worker " + device, Pid: 1, Token: c.nodes[0].cfg.Token,
		},
		done: make(chan error, 1), client: c.newClientAs(trust.Worker, c.addresses()...), disconnect: make(chan struct{}, 1),
		status: &mppb.Status{Phase: mppb.Phase_READY},
	}
	for _, f := range change {
		f(w.hello)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	go func() { w.done <- w.run(ctx) }()
	c.t.Cleanup(func() {
		cancel()
		<-w.done
	})
	return w
}

// startTwoWorkers starts two workers and waits until both train the submitted job.
func (c *testCluster) startTwoWorkers() (a, b *testWorker) {
	a, b = c.startWorker("cpu:0"), c.startWorker("cpu:1")
	testutil.WaitUntil(c.t, "both workers train", func() bool { return a.inView(2) && b.inView(2) })
	return a, b
}

// run keeps a session open until the worker is refused or ctx is done.
func (w *testWorker) run(ctx context.Context) error {
	for {
		err := w.client.Do(ctx, w.session)
		if err == errRetry {
			continue
		}
		return err
	}
}

var errRetry = fmt.Errorf("refused; retrying")

func (w *testWorker) session(ctx context.Context, conn grpc.ClientConnInterface) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := mppb.NewControlClient(conn).Session(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: w.hello}}); err != nil && err != io.EOF {
		return err
	}
	welcome := make(chan struct{})
	senderDone := make(chan struct{})
	defer func() { cancel(); <-senderDone }()
	go func() {
		defer close(senderDone)
		select {
		case <-welcome:
		case <-ctx.Done():
			return
		}
		tick := time.NewTicker(failAfter / 40)
		defer tick.Stop()
		for {
			if s := w.step(); s != nil && stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: s}}) != nil {
				return
			}
			select {
			case <-tick.C:
			case <-w.disconnect:
				cancel()
				return
			case <-ctx.Done():
				return
			}
		}
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		w.mu.Lock()
		switch {
		case m.GetWelcome() != nil:
			w.ids = append(w.ids, m.GetWelcome().Worker)
			w.hello.Previous, w.hello.Pass = m.GetWelcome().Worker, m.GetWelcome().Pass
			w.welcomed = time.Now()
			close(welcome)
		case m.GetView() != nil:
			v, err := m.GetView().ApplyTo(w.view)
			if err != nil {
				w.mu.Unlock()
				return err
			}
			w.view, w.seen = v, append(w.seen, v)
		case m.GetRefusal() != nil:
			w.refusal = m.GetRefusal()
			w.mu.Unlock()
			return io.EOF
		}
		w.mu.Unlock()
	}
}

// step simulates one update in the current view and returns the status to send, or nil if
// heartbeats are muted.
func (w *testWorker) step() *mppb.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.muted {
		return nil
	}
	s := w.status
	if v := w.view; v != nil && len(v.Members) > 0 {
		if s.View != v.Number {
			s.Job, s.View, s.CaughtUp = v.Job, v.Number, true
			s.Update = max(s.Update, v.Committed)
		}
		s.Phase = mppb.Phase_COMPUTING
		if !v.Save {
			s.Update++
		}
		s.Progress++
	}
	return &mppb.Status{
		Job: s.Job, View: s.View, Phase: s.Phase, Update: s.Update, Progress: s.Progress, CaughtUp: s.CaughtUp,
		ShardSeconds: 0.01, StepSeconds: 0.05,
		Leaving: s.Leaving, Finished: s.Finished, Outcome: s.Outcome, Fault: s.Fault,
	}
}

func (w *testWorker) withLock(f func(w *testWorker)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f(w)
}

// current returns the worker's latest ID and view.
func (w *testWorker) current() (uint64, *mppb.View) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.ids) == 0 {
		return 0, w.view
	}
	return w.ids[len(w.ids)-1], w.view
}

// inView reports whether the worker is in a view of the given size in which all shards are
// assigned.
func (w *testWorker) inView(members int) bool {
	id, v := w.current()
	if v == nil || len(v.Members) != members {
		return false
	}
	shards, member := 0, false
	for _, m := range v.Members {
		shards += len(m.Shards)
		member = member || m.Worker == id
	}
	return member && shards == 4
}
