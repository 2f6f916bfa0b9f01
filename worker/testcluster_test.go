package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/data/pack"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
	"mp/test/testutil"
)

// testCluster runs several engines in one process, without a coordinator. It issues a new view
// whenever a worker joins, dies, catches up or reports a fault.
type testCluster struct {
	t     *testing.T
	spec  []byte
	job   string
	dir   string // the run directory
	packs testjob.Packs

	mu             sync.Mutex
	viewNumber     uint64
	lastID         uint64
	workers        []*testWorker // in order of joining, including dead ones
	groups         map[uint64][]allreduce.Group
	checkpoint     string // name of the latest checkpoint
	checkpointStep uint64 // its step
	views          []string
	manual         bool // only the test issues views
	saveViews      bool // views have Save set
	mixed          bool // views have MixedDevices set
	useGRPC        bool // workers communicate over gRPC
	onGPU          bool // workers that are added next use device buffers, as on a GPU

	sink metrics.Sink // for workers that are added next
}

// testWorker is one engine of a test cluster.
type testWorker struct {
	cluster *testCluster
	id      uint64
	engine  *engine
	cancel  context.CancelFunc
	ended   chan error
	views   chan assignment
	scratch string
	peers   *peerServer // nil unless the cluster uses gRPC

	// Guarded by testCluster.mu:
	status      *mppb.Status
	shards      []uint32
	dead        bool
	partitioned bool   // alive, but excluded from views
	faultView   uint64 // view of the last handled fault
	group       allreduce.Group

	// editSpec modifies the job for this worker only, to simulate a path that refers to a different
	// file. It may be nil.
	editSpec func(*job.Spec)
	// hook is called at each moment. Set it before the worker joins.
	hook func(h *testWorker, m moment)
	// onProgress is called for each progress report. Set it before the worker joins.
	onProgress func(h *testWorker)
	// onSendPart is called for each part of a snapshot that this worker sends.
	onSendPart func(h *testWorker, p *mppb.StatePart) error
}

// moment is a point in a view at which a test can inject a fault.
type moment struct {
	phase  string // "agree" (any exchange); "before", "during" or "after" a gradient sum; "signs"; "validate"; "validated"
	update int    // gradient sums completed in this view
}

func newTestCluster(t *testing.T, s job.Spec, p testjob.Packs) *testCluster {
	t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	c := &testCluster{t: t, job: "j", spec: text, dir: t.TempDir(), packs: p, groups: map[uint64][]allreduce.Group{}, sink: discardSink{}}
	t.Cleanup(c.stop)
	return c
}

// add starts an engine that is not in any view yet.
func (c *testCluster) add(at func(*testWorker, moment)) *testWorker {
	c.t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.lastID++
	h := &testWorker{cluster: c, id: c.lastID, ended: make(chan error, 1), views: make(chan assignment, 1), scratch: c.t.TempDir(), status: &mppb.Status{}, hook: at}
	c.workers = append(c.workers, h)
	c.mu.Unlock()
	if c.useGRPC {
		h.peers, err = newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: h.scratch, Token: "secret", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			c.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.cancel = cancel
	var spool checkpoint.Spool
	if h.id%2 == 1 { // workers with and without a spool must agree
		spool.Dir = h.scratch
	}
	h.engine = newEngine(ctx, engineConfig{
		spool:  spool,
		device: device, deviceBuffers: c.onGPU, data: pack.Dataset{Train: c.packs[0], Val: c.packs[1]}, control: h, groups: h, peers: h, checkpoints: h, bucketSize: 1 << 16,
		newSink: func(string, metrics.Sink) metrics.Sink { return c.sink }, kernels: ops.FixedKernels(), log: slog.New(slog.NewTextHandler(testWriter{c.t}, nil)),
	})
	if c.useGRPC {
		h.peers.serve(h.engine.snapshots)
	}
	go func() {
		err := h.engine.run(ctx)
		if c.useGRPC {
			h.peers.close()
		}
		h.engine.close()
		device.Close()
		h.ended <- err
	}()
	return h
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	if testing.Verbose() {
		fmt.Fprint(os.Stderr, string(b))
	}
	return len(b), nil
}

// stop stops all engines.
func (c *testCluster) stop() {
	c.mu.Lock()
	workers := c.workers
	c.mu.Unlock()
	for _, h := range workers {
		h.cancel()
	}
	for _, h := range workers {
		if err := <-h.ended; err != nil && !errors.Is(err, context.Canceled) {
			c.t.Errorf("worker %d: %v", h.id, err)
		}
	}
}

// join issues a view with all live workers.
func (c *testCluster) join() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rebalance("join")
}

// kill stops a worker abruptly, like SIGKILL, and issues a view without it.
func (c *testCluster) kill(h *testWorker) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.dead {
		return
	}
	h.dead = true
	h.cancel()
	switch {
	case c.useGRPC:
		go h.peers.server.Stop() // closes all its connections
	case h.group != nil:
		h.group.Close()
	}
	if !c.manual {
		c.rebalance(fmt.Sprintf("worker %d died", h.id))
	}
}

// rebalance issues a view of all live workers. It assigns the shards to those with the state, or to
// all if none has it. c.mu must be held.
func (c *testCluster) rebalance(reason string) {
	var alive, eligible []*testWorker
	for _, h := range c.workers {
		if h.dead || h.partitioned {
			continue
		}
		alive = append(alive, h)
		if h.status.CaughtUp {
			eligible = append(eligible, h)
		}
	}
	if len(eligible) == 0 {
		eligible = alive
	}
	var s job.Spec
	if err := json.Unmarshal(c.spec, &s); err != nil {
		panic(err)
	}
	for _, h := range alive {
		h.shards = nil
	}
	for i := range s.Shards {
		h := eligible[i%len(eligible)]
		h.shards = append(h.shards, uint32(i))
	}
	c.issueView(alive, reason)
}

// issueView sends a view with the given members to all live workers. c.mu must be held.
func (c *testCluster) issueView(members []*testWorker, reason string) {
	c.viewNumber++
	committed := uint64(0)
	for _, h := range members {
		if h.status.CaughtUp {
			committed = max(committed, min(h.status.Update, c.minUpdate(members)))
		}
	}
	v := &mppb.View{
		Job: c.job, Number: c.viewNumber, Spec: c.spec, Directory: "run", Reason: reason, Save: c.saveViews, MixedDevices: c.mixed,
		Committed: committed, Checkpoint: c.checkpoint, CheckpointUpdate: c.checkpointStep,
	}
	for _, h := range members {
		m := &mppb.Member{Worker: h.id, Name: fmt.Sprintf("worker %d", h.id), Shards: h.shards, ValShards: h.shards}
		if h.peers != nil {
			m.Address, m.Machine = h.peers.address, "m"
			if h.id == 2 {
				m.Machine = "another"
			}
		}
		v.Members = append(v.Members, m)
	}
	c.groups[c.viewNumber] = inproc.New(max(len(members), 1))
	c.views = append(c.views, fmt.Sprintf("%d: %s (%d members)", c.viewNumber, reason, len(members)))
	for _, h := range c.workers {
		if h.dead || h.partitioned {
			continue
		}
		select {
		case <-h.views:
		default:
		}
		h.views <- assignment{view: h.customizeView(v), rank: slices.Index(members, h)}
	}
}

// customizeView applies editSpec to a copy of v.
func (h *testWorker) customizeView(v *mppb.View) *mppb.View {
	if h.editSpec == nil {
		return v
	}
	var s job.Spec
	if err := json.Unmarshal(v.Spec, &s); err != nil {
		panic(err)
	}
	h.editSpec(&s)
	v = proto.CloneOf(v)
	var err error
	if v.Spec, err = json.Marshal(s); err != nil {
		panic(err)
	}
	return v
}

// minUpdate returns the lowest update among the members that have caught up.
func (c *testCluster) minUpdate(members []*testWorker) uint64 {
	out := ^uint64(0)
	for _, h := range members {
		if h.status.CaughtUp {
			out = min(out, h.status.Update)
		}
	}
	return out
}

// awaitTimeout detects a hang. A busy CPU that emulates fp16 needs minutes for a short job.
const awaitTimeout = 10 * time.Minute

// await polls condition with c.mu held, and fails the test after awaitTimeout.
func (c *testCluster) await(what string, condition func() bool) {
	c.t.Helper()
	happened := false
	defer func() {
		if happened {
			return
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.manual = true
		c.t.Log("views:", strings.Join(c.views, "; "))
	}()
	testutil.WaitWithin(c.t, awaitTimeout, what+" has happened", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		happened = condition()
		return happened
	})
}

// outcome waits for the job to finish, checks that all live workers agree, and returns their
// outcome.
func (c *testCluster) outcome() *mppb.Outcome {
	c.t.Helper()
	c.await("the end of the job", func() bool {
		for _, h := range c.workers {
			if h.status.Failure != "" {
				return true
			}
			if !h.dead && !h.status.Finished {
				return false
			}
		}
		return true
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []*mppb.Outcome
	for _, h := range c.workers {
		if h.status.Failure != "" {
			c.t.Fatalf("worker %d: the job failed: %s", h.id, h.status.Failure)
		}
		if !h.dead {
			all = append(all, h.status.Outcome)
		}
	}
	for _, o := range all[1:] {
		if !proto.Equal(o, all[0]) {
			c.t.Errorf("outcomes differ: %v and %v", o, all[0])
		}
	}
	return all[0]
}

// The following methods implement controlPlane.

func (h *testWorker) assignments() <-chan assignment { return h.views }
func (h *testWorker) reportProgress() {
	if h.onProgress != nil {
		h.onProgress(h)
	}
}

func (h *testWorker) waitForCoordinator(ctx context.Context) error { return ctx.Err() }

func (h *testWorker) updateStatus(change func(*mppb.Status)) {
	c := h.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	before := h.status.CaughtUp
	change(h.status)
	if !c.manual && !h.dead {
		f := h.status.Fault
		switch {
		case f != nil && f.View == c.viewNumber && h.faultView != f.View:
			h.faultView = f.View
			c.rebalance(fmt.Sprintf("worker %d reports: %s", h.id, f.Text))
		case h.status.CaughtUp && !before && len(h.shards) == 0 && h.status.View == c.viewNumber:
			c.rebalance(fmt.Sprintf("worker %d caught up", h.id))
		}
	}
}

// The following methods implement checkpointStore.

func (h *testWorker) writeDir(*mppb.View) string { return h.scratch }

func (h *testWorker) publish(_ context.Context, k writtenCheckpoint) error {
	c := h.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.dead {
		return errors.New("dead workers save nothing")
	}
	name := filepath.Base(k.path)
	to := filepath.Join(c.dir, name)
	if _, err := os.Stat(to); err == nil {
		if err := os.RemoveAll(k.path); err != nil {
			return err
		}
	} else if err := os.Rename(k.path, to); err != nil {
		return err
	}
	if k.best {
		return checkpoint.SetBest(c.dir, name)
	}
	if _, err := fmt.Sscanf(name, "update-%d", &c.checkpointStep); err != nil {
		return err
	}
	c.checkpoint = name
	return checkpoint.SetLatest(c.dir, name)
}

func (h *testWorker) fetchInput(_ context.Context, _ *mppb.View, name string) (string, error) {
	return name, nil
}

func (h *testWorker) fetch(_ context.Context, _ *mppb.View, name string) (string, error) {
	return filepath.Join(h.cluster.dir, name), nil
}
