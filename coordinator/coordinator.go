// Package coordinator is the control plane: it assigns work to the workers of a cluster and keeps the state that must
// survive a crash. It owns the raft log and its snapshots, the sessions of workers, the RPCs of clients and the files of
// runs. Package membership, which has no I/O, makes the decisions. The package must never import the worker or anything
// that needs libtorch: the two share only mppb, and a coordinator is not on the data path.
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

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/trust"
)

// ErrCrash, as the cause of the end of Run's context, makes Run end as a crash does: without handing over the leadership and
// without a word to anybody. For tests of clusters.
var ErrCrash = errors.New("crash requested")

// Coordinator is one node. Its methods may be called from any goroutine.
type Coordinator struct {
	cfg      Config
	times    membership.Times
	log      *slog.Logger
	listener net.Listener
	address  string
	started  time.Time // elapsed counts from here

	mux          *mux
	logs         *retryingLog
	fsm          *fsm
	mirror       *mirror
	files        *files.Store
	transient    *files.Store          // of attack jobs
	told         chan membership.Event // to OnEvent
	counts       counts
	acquaintance acquaintance
	// refusals bounds how many refused calls of one address are logged.
	refusals *trust.Limiter

	raftNode   atomic.Pointer[raftNode]   // nil: before Run, or while the disk is full
	leading    atomic.Pointer[leaderLoop] // nil: another leads, or none
	storing    atomic.Int64               // elapsed time until which files count as being stored: see transferred
	stopping   chan struct{}
	background sync.WaitGroup // what ends by itself once raft and the server have stopped

	evicting sync.Mutex // held from reading which packs are in use until the others are removed

	connsMu sync.Mutex
	conns   map[Peer]*grpc.ClientConn // to other coordinators
}

// hooks replace the world in tests.
type hooks struct {
	logs func(logs) logs
	dial func(ctx context.Context, address string) (net.Conn, error)
	sync func(*os.File) error // of files of runs
	// earlier lets the node answer as a version that cannot apply all commands.
	earlier bool
}

// New checks the configuration, takes the address and the data directory. Run must follow, and gives them back.
func New(cfg Config) (_ *Coordinator, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Peers = slices.Clone(cfg.Peers)
	if cfg.hooks.dial == nil {
		cfg.hooks.dial = trust.DialTCP
	}
	if cfg.Trust != nil {
		cfg.hooks.dial = cfg.Trust.Over(cfg.hooks.dial, trust.Coordinator)
	}
	c := &Coordinator{
		cfg: cfg, times: cfg.times(), log: cfg.logger(), started: time.Now(), listener: cfg.Listener,
		refusals: trust.NewLimiter(10, 0.1, time.Now), stopping: make(chan struct{}), told: make(chan membership.Event, 4096), conns: map[Peer]*grpc.ClientConn{},
	}
	if err := CheckDataDir(cfg.DataDir); err != nil {
		return nil, err
	}
	if err := makeDir(cfg.DataDir, "data directory", "--data-dir", 0o700); err != nil {
		return nil, err
	}
	if err := makeDir(cfg.RunsDir, "runs directory", "--runs", 0o755); err != nil {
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
	if c.address = cfg.Advertised(); c.address == "" {
		c.address = c.listener.Addr().String()
	}
	inner, err := openLogs(cfg.DataDir)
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
	c.files, c.transient = files.New(cfg.RunsDir), files.New(c.attackDir())
	c.files.Guard = c.guardRun
	c.transient.Sync = func(*os.File) error { return nil }
	c.removeAttackFiles() // of a crash
	if cfg.hooks.sync != nil {
		c.files.Sync = cfg.hooks.sync
	}
	c.mirror = newMirror(c)
	c.fsm = newFSM(c.applied)
	return c, nil
}

// Address is the host:port by which others reach this node, from New on.
func (c *Coordinator) Address() string { return c.address }

// Leader returns the ID and address of the coordinator that leads, as far as this node knows; "" and "" while none does.
func (c *Coordinator) Leader() (id, address string) {
	k := c.raftNode.Load()
	if k == nil {
		return "", ""
	}
	where, who := k.raft.LeaderWithID()
	for _, p := range c.peers() {
		if p.ID == string(who) {
			return p.ID, p.Address
		}
	}
	return string(who), string(where)
}

// Leads says whether this node leads and has begun to decide.
func (c *Coordinator) Leads() bool { return c.leading.Load() != nil }

// elapsed is the clock that decides: monotonic, since New.
func (c *Coordinator) elapsed() time.Duration { return time.Since(c.started) }

// applied is told of every entry of the log, by raft's goroutine.
func (c *Coordinator) applied(a applied) {
	if len(a.result.Dropped) > 0 {
		c.mirror.drop(a.job, a.result.Dropped)
	}
	k := c.raftNode.Load()
	for _, r := range a.result.Archived {
		c.archive(r, k == nil || a.index <= k.replay)
	}
	if k != nil && a.index > k.replay && k.raft.State() == raft.Leader {
		for _, e := range a.result.Events {
			c.told <- e
		}
		c.counts.lost(a.fault)
	}
	if r := c.leading.Load(); r != nil {
		r.nudge()
	}
}

// tell hands the events to whoever wants them, or else to the log, until told is closed.
func (c *Coordinator) tell() {
	for e := range c.told {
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

// Run serves until ctx ends, then hands the leadership over if it has it, and returns nil when all that it started has
// stopped. Another error says what broke.
func (c *Coordinator) Run(ctx context.Context) error {
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var parts sync.WaitGroup
	broken := make(chan error, 3)
	report := func(what string, err error) {
		if err != nil && inner.Err() == nil {
			broken <- fmt.Errorf("%s at %s: %w", what, c.address, err)
		}
	}
	server := c.newServer()
	parts.Go(func() { report("accept connections", c.mux.run(inner)) })
	parts.Go(func() { report("serve", server.Serve(c.mux.grpc)) })
	parts.Go(func() { c.mirror.run(inner) })
	parts.Go(func() { c.mirrorArchive(inner) })
	if !c.cfg.Embedded {
		parts.Go(func() { c.holdRuns(inner) })
	}
	parts.Go(func() {
		select {
		case err := <-c.fsm.tooNew:
			report("apply the raft log", err)
		case <-inner.Done():
		}
	})
	parts.Go(func() { c.followRevocations(inner) })
	var events sync.WaitGroup
	events.Go(c.tell)
	c.log.Info("coordinator listening", keyNode, c.cfg.ID, "address", c.address, "cluster", len(c.peers()))

	err := c.live(ctx, broken)

	// Stop, the reverse of the start: the last life of raft has ended, and its leader loops before it.
	close(c.stopping)
	if errors.Is(context.Cause(ctx), ErrCrash) {
		server.Stop()
	} else {
		c.stopServer(server)
	}
	cancel()
	parts.Wait()
	c.background.Wait()
	close(c.told) // nobody applies entries any more
	events.Wait()
	c.connsMu.Lock()
	for _, conn := range c.conns {
		conn.Close()
	}
	c.connsMu.Unlock()
	if e := c.logs.Close(); e != nil && err == nil {
		err = fmt.Errorf("close the raft log: %w", e)
	}
	return err
}

// live runs one life of raft after the other until ctx ends or something breaks.
func (c *Coordinator) live(ctx context.Context, broken <-chan error) error {
	if err := c.begin(ctx, broken); err != nil || ctx.Err() != nil {
		return err
	}
	for first := true; ; first = false {
		k, err := c.startRaft()
		switch {
		case err == nil:
			again, err := c.liveOnce(ctx, k, broken)
			if !again {
				return err
			}
		case first || errors.Is(err, ErrConfig):
			return err
		default:
			c.log.Error("cannot restart raft; retrying", "error", err)
		}
		if !c.logs.await(ctx) {
			return nil
		}
	}
}

// liveOnce is one life of raft. It returns true when raft should begin again.
func (c *Coordinator) liveOnce(ctx context.Context, k *raftNode, broken <-chan error) (again bool, err error) {
	c.raftNode.Store(k)
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	var loops sync.WaitGroup
	loops.Go(func() { k.run(life, c) })
	lost := false // the disk
	select {
	case <-ctx.Done():
		// The leadership goes to another node first, so that sessions are told whom to ask instead.
		if c.Leads() && len(c.peers()) > 1 && !errors.Is(context.Cause(ctx), ErrCrash) {
			if err := k.raft.LeadershipTransfer().Error(); err != nil {
				c.log.Debug("leadership transfer failed", "error", err)
			}
		}
	case err = <-broken:
	case <-k.regroup:
		c.log.Info("the number of coordinators changed; restarting raft with matching timeouts", "coordinators", len(c.peers()))
		again = true
	case <-c.logs.lost:
		again, lost = true, true
	}
	end()
	if !lost {
		loops.Wait() // the leader loop ends before sessions do: their end must not look like the workers'
	}
	k.stop(c)
	loops.Wait()
	c.raftNode.Store(nil)
	return again, err
}

// stopServer lets calls end, for a moment.
func (c *Coordinator) stopServer(server *grpc.Server) {
	force := time.AfterFunc(c.times.FailAfter/2, server.Stop)
	defer force.Stop()
	server.GracefulStop()
}
