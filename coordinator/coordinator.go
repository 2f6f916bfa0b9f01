// Package coordinator is the control plane: it assigns work to the workers of a cluster and keeps the state that must
// survive a crash. It owns the raft log and its snapshots, the sessions of workers and the RPCs of clients.
// Package membership, which has no I/O, makes the decisions, and package runfiles keeps the files of runs.
// The package must never import the worker or anything that needs libtorch: the two share only mppb,
// and a coordinator is not on the data path.
//
// A peer is another coordinator.
//
// Start reading at Config and Run, then at fsm.go (the replicated state), leaderloop.go (the leader loop) and session.go (a
// worker's connection). DESIGN.md has the reasons, and what happens when something fails.
package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/coordinator/runfiles"
	"mp/internal/perm"
	"mp/protocol/client"
	"mp/protocol/trust"
)

// ErrCrash, as the cancellation cause of Run's context, simulates a crash: Run returns without
// transferring leadership or closing connections gracefully. It is for cluster tests.
var ErrCrash = errors.New("crash requested")

// Coordinator is one node. Its methods may be called from any goroutine.
type Coordinator struct {
	Files *runfiles.Service // this node's run files

	cfg      Config
	timeouts membership.TimeoutConfig
	log      *slog.Logger
	listener net.Listener
	address  string
	started  time.Time // origin of elapsed

	mux      *mux                  // splits the listener's connections between gRPC and raft
	logs     *retryingLog          // raft's log and stable store on disk
	fsm      *fsm                  // the replicated state machine
	conns    *rpc.Pool             // to other coordinators
	events   chan membership.Event // queue for dispatchEvents
	counters counters              // worker losses and leader changes, for metrics
	startup  startupState          // what a node without a raft log knows while it waits to join
	callers  callerNames           // for Revoke
	// rejectionLimiter rate-limits the logging of rejected calls, per address.
	rejectionLimiter *trust.Limiter

	raftNode    atomic.Pointer[raftNode]   // nil before Run and while the disk is full
	leading     atomic.Pointer[leaderLoop] // the running leader loop; nil unless this node is the leader
	lastApplied atomic.Int64               // elapsed time of the last log entry
	nextYield   atomic.Int64               // elapsed time before which yieldAfterDiskError does nothing
	stopping    chan struct{}              // closed when shutdown begins
	background  sync.WaitGroup             // goroutines that exit once raft and the server have stopped

}

// hooks replace the disk and the network in tests.
type hooks struct {
	logs func(raftStore) raftStore // wraps raft's log store
	dial func(ctx context.Context, address string) (net.Conn, error)
	sync func(*os.File) error // syncs run files
}

// New validates the configuration, binds the listen address and locks the data directory. The
// caller must call Run, which releases both. New also deletes the files of attack jobs that a crash
// left behind.
func New(cfg Config) (_ *Coordinator, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Peers = slices.Clone(cfg.Peers)
	if cfg.hooks.dial == nil {
		cfg.hooks.dial = trust.DialTCP
	}
	if cfg.Trust != nil {
		cfg.hooks.dial = cfg.Trust.WrapDialer(cfg.hooks.dial, trust.Coordinator)
	}
	c := &Coordinator{
		cfg:              cfg,
		timeouts:         cfg.timeouts(),
		log:              cfg.logger(),
		started:          time.Now(),
		listener:         cfg.Listener,
		rejectionLimiter: trust.NewLimiter(10, 0.1, time.Now),
		stopping:         make(chan struct{}),
		events:           make(chan membership.Event, 4096),
	}
	if err := CheckDataDir(cfg.DataDir); err != nil {
		return nil, err
	}
	if err := makeWritableDir(cfg.DataDir, "data directory", "--data-dir", perm.PrivateDir); err != nil {
		return nil, err
	}
	if err := makeWritableDir(cfg.RunsDir, "runs directory", "--runs", perm.Dir); err != nil {
		return nil, err
	}

	if c.listener == nil {
		if c.listener, err = client.Listen(cfg.Listen, cfg.FailAfter); err != nil {
			return nil, fmt.Errorf("listen on %s: %w", cfg.Listen, err)
		}
	}
	defer func() {
		if err != nil {
			c.listener.Close()
		}
	}()
	c.address = cfg.Advertised()
	if c.address == "" {
		c.address = c.listener.Addr().String()
	}

	inner, err := openRaftStore(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	if err := writeFormat(cfg.DataDir); err != nil { // the next start tries again
		c.log.Warn("cannot record the format of the data directory", "error", err)
	}
	if cfg.hooks.logs != nil {
		inner = cfg.hooks.logs(inner)
	}
	c.logs = newRetryingLog(inner, cfg)
	c.mux = newMux(c.listener, cfg)
	c.conns = &rpc.Pool{Node: cfg.ID, Token: cfg.Token, Client: client.ClientConfig{
		Version: cfg.Version, FailAfter: cfg.FailAfter, Dial: cfg.hooks.dial,
	}}
	c.fsm = newFSM(c.onApplied)
	c.Files = newFileService(c)
	return c, nil
}

// Address returns the host:port at which others reach this node. It is valid before Run.
func (c *Coordinator) Address() string { return c.address }

// Leader returns the ID and address of the leader known to this node, or empty strings if there is
// none.
func (c *Coordinator) Leader() (id, address string) {
	node := c.raftNode.Load()
	if node == nil {
		return "", ""
	}
	addr, leaderID := node.raft.LeaderWithID()
	for _, p := range c.peers() {
		if p.ID == string(leaderID) {
			return p.ID, p.Address
		}
	}
	return string(leaderID), string(addr)
}

// IsLeader reports whether this node is the leader and its leader loop is running.
func (c *Coordinator) IsLeader() bool { return c.leading.Load() != nil }

// HasPeers reports whether the cluster has other coordinators.
func (c *Coordinator) HasPeers() bool { return len(c.otherPeers()) > 0 }

// elapsed returns the monotonic time since New. All decisions use this clock.
func (c *Coordinator) elapsed() time.Duration { return time.Since(c.started) }

// onApplied is called from raft's goroutine after each log entry. It schedules the deletion of
// pruned checkpoints' files, and writes the jobs that the entry archived (moved out of the
// replicated state) to their run directories. On the leader, it also queues new events, counts lost
// workers and wakes the leader loop. Entries up to replayIndex were in the log at startup, and
// queue no events.
func (c *Coordinator) onApplied(a appliedEntry) {
	c.lastApplied.Store(int64(c.elapsed()))
	if len(a.result.Dropped) > 0 {
		c.Files.ScheduleRemoval(a.job, a.result.Dropped)
	}
	node := c.raftNode.Load()
	if a.removedFile != "" && node != nil && a.index > node.replayIndex { // by the next start, a lost disk may be back
		c.Files.ScheduleRemoval(a.job, []string{a.removedFile})
	}
	for _, record := range a.result.Archived {
		c.Files.ArchiveJob(record, node == nil || a.index <= node.replayIndex)
	}
	if node != nil && a.index > node.replayIndex && node.raft.State() == raft.Leader {
		for _, e := range a.result.Events {
			c.events <- e
		}
		c.counters.countWorkerLoss(a.fault)
	}
	if loop := c.leading.Load(); loop != nil {
		loop.notifyStateChanged()
	}
}

// dispatchEvents passes events to Config.OnEvent, or else to the logger, until the queue is closed.
func (c *Coordinator) dispatchEvents() {
	for e := range c.events {
		if c.cfg.OnEvent != nil {
			c.cfg.OnEvent(fromEvent(e))
			continue
		}
		level := slog.LevelInfo
		if e.Warning {
			level = slog.LevelWarn
		}
		attributes := []any{keyTopic, e.Topic, keyEvent, e.Sequence}
		if e.Advice != "" {
			attributes = append(attributes, keyAdvice, e.Advice)
		}
		c.log.Log(context.Background(), level, e.Text, attributes...)
	}
}

// Run serves until ctx is done or a component fails. A leader transfers leadership when ctx is
// done. Run returns once all its goroutines have exited, with nil after a normal shutdown.
func (c *Coordinator) Run(ctx context.Context) error {
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var wg sync.WaitGroup
	fatal := make(chan error, 2)
	report := func(operation string, err error) {
		if err != nil && inner.Err() == nil {
			fatal <- fmt.Errorf("%s at %s: %w", operation, c.address, err)
		}
	}
	server := c.newServer()
	wg.Go(func() { report("accept connections", c.mux.run(inner)) })
	wg.Go(func() { report("serve", server.Serve(c.mux.grpc)) })
	wg.Go(func() { c.Files.Run(inner) })
	wg.Go(func() { c.followRevocations(inner) })
	wg.Go(func() { c.collectRevocations(inner) })
	var events sync.WaitGroup
	events.Go(c.dispatchEvents)
	c.log.Info("coordinator listening", keyNode, c.cfg.ID, "address", c.address, "cluster", len(c.peers()))

	err := c.superviseRaft(ctx, fatal)

	// Shut down in the reverse order of startup. Raft and its leader loops have already stopped.
	close(c.stopping)
	if errors.Is(context.Cause(ctx), ErrCrash) {
		server.Stop()
	} else {
		c.stopServer(server)
	}
	cancel()
	wg.Wait()
	c.background.Wait()
	close(c.events) // no more entries are applied
	events.Wait()
	c.conns.Close()
	if e := c.logs.Close(); e != nil && err == nil {
		err = fmt.Errorf("close the raft log: %w", e)
	}
	return err
}

// superviseRaft waits until this node may join the cluster, and then runs raft until ctx is done or
// fatal delivers a component's error. It restarts raft, once the log is writable, whenever runRaft
// asks for that.
func (c *Coordinator) superviseRaft(ctx context.Context, fatal <-chan error) error {
	if err := c.awaitMembership(ctx, fatal); err != nil || ctx.Err() != nil {
		return err
	}
	for first := true; ; first = false {
		node, err := c.startRaft()
		switch {
		case err == nil:
			restart, err := c.runRaft(ctx, node, fatal)
			if !restart {
				return err
			}
		case first || errors.Is(err, ErrConfig):
			return err
		default:
			c.log.Error("cannot restart raft; retrying", "error", err)
		}
		if !c.logs.awaitWritable(ctx) {
			return nil
		}
	}
}

// runRaft runs one raft instance until ctx is done, a component fails or raft must be restarted,
// and then stops it. restart is true after a failed write of the current term, or a change between
// one node and several.
func (c *Coordinator) runRaft(ctx context.Context, node *raftNode, fatal <-chan error) (restart bool, err error) {
	c.raftNode.Store(node)
	raftCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var loops sync.WaitGroup
	loops.Go(func() { node.run(raftCtx, c) })
	diskFailed := false
	select {
	case <-ctx.Done():
		// Transfer leadership first, so that sessions are redirected to the new leader.
		if c.IsLeader() && len(c.peers()) > 1 && !errors.Is(context.Cause(ctx), ErrCrash) {
			if err := c.transferLeadership(node.raft); err != nil {
				c.log.Debug("leadership transfer failed", "error", err)
			}
		}
	case err = <-fatal:
	case <-node.restart:
		c.log.Info("the number of coordinators changed; restarting raft with matching timeouts", "coordinators", len(c.peers()))
		restart = true
	case <-c.logs.needsRestart:
		restart = true
		diskFailed = true
	}
	cancel()
	if !diskFailed {
		loops.Wait() // stop the leader loop before the sessions, whose closing must not count as worker failures
	}
	node.stop(c)
	loops.Wait()
	c.raftNode.Store(nil)
	return restart, err
}

// stopServer gives pending RPCs a short grace period and then closes them.
func (c *Coordinator) stopServer(server *grpc.Server) {
	force := time.AfterFunc(c.timeouts.FailAfter/2, server.Stop)
	defer force.Stop()
	server.GracefulStop()
}
