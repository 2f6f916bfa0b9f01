package coordinator

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// raftNode is one raft instance with its connections and leader loops. After a disk failure, a new
// instance starts on the same log, as it would after a crash.
type raftNode struct {
	raft        *raft.Raft
	transport   *raft.NetworkTransport
	streams     *transport    // the connections under transport; they can be paused
	notify      chan bool     // receives leadership changes from raft
	replayIndex uint64        // last log index at startup; entries up to it are reapplied from the stored log
	singleNode  bool          // the cluster has one node, so timeouts are short
	restart     chan struct{} // signalled when singleNode no longer matches the configuration
}

// startRaft starts raft with the timeouts that suit the stored configuration, checks that
// configuration against Config.Peers, and starts logging changes of the leader and the peers.
func (c *Coordinator) startRaft() (*raftNode, error) {
	node, err := c.newRaftNode(len(c.cfg.Peers) <= 1)
	if err != nil {
		return nil, err
	}
	if known := serversOf(node.raft); len(known) > 0 && node.singleNode != c.isSingleNode(known) {
		node.stop(c) // the membership differs from --peers
		if node, err = c.newRaftNode(!node.singleNode); err != nil {
			return nil, err
		}
	}
	if err := c.checkMembers(node.raft); err != nil {
		node.stop(c)
		return nil, err
	}
	c.observePeers(node.raft)
	return node, nil
}

// newRaftNode starts raft with the timeouts for a single-node or a multi-node cluster.
func (c *Coordinator) newRaftNode(singleNode bool) (_ *raftNode, err error) {
	logger := newRaftLogger(c.log)
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(c.cfg.DataDir, 2, logger)
	if err != nil {
		return nil, fmt.Errorf("open the snapshots in %s: %w", c.cfg.DataDir, err)
	}
	node := &raftNode{streams: newTransport(c), notify: make(chan bool, 64), singleNode: singleNode, restart: make(chan struct{}, 1)}
	if node.replayIndex, err = c.logs.LastIndex(); err != nil {
		return nil, fmt.Errorf("read the raft log in %s: %w", c.cfg.DataDir, err)
	}
	election := c.timeouts.Election
	node.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: node.streams, Logger: logger, Stream: node.streams, MaxPool: 3,
		Timeout: max(2*election, 500*time.Millisecond), MsgpackUseNewTimeFormat: true,
		MaxRPCsInFlight: 1, // raft's pipeline can deadlock when a follower rejects a request
	})
	defer func() {
		if err != nil {
			node.stop(c)
		}
	}()

	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(c.cfg.ID)
	cfg.Logger = logger
	cfg.NotifyCh = node.notify
	cfg.HeartbeatTimeout = election
	cfg.ElectionTimeout = election
	cfg.LeaderLeaseTimeout = election
	if singleNode { // no other node can be the leader, so elect this one at once
		cfg.HeartbeatTimeout = 20 * time.Millisecond
		cfg.ElectionTimeout = 20 * time.Millisecond
		cfg.LeaderLeaseTimeout = 20 * time.Millisecond
	}
	cfg.CommitTimeout = min(50*time.Millisecond, election/4)
	cfg.SnapshotInterval = 30 * time.Second
	cfg.SnapshotThreshold = 8192
	cfg.TrailingLogs = 4096
	cfg.NoLegacyTelemetry = true

	cache, err := raft.NewLogCache(512, c.logs)
	if err != nil {
		return nil, err
	}
	if node.raft, err = raft.NewRaft(cfg, c.fsm, cache, c.logs, snapshots, node.transport); err != nil {
		return nil, fmt.Errorf("start raft in %s: %w", c.cfg.DataDir, err)
	}
	return node, nil
}

// stop shuts raft down without transferring leadership.
func (node *raftNode) stop(c *Coordinator) {
	node.transport.Close()
	if node.raft != nil {
		if err := node.raft.Shutdown().Error(); err != nil {
			c.log.Debug("raft did not shut down cleanly", "error", err)
		}
	}
}

// watchFuture returns a channel that receives f's result. Callers must be able to stop waiting, because raft never
// resolves the futures that it has queued at shutdown.
func watchFuture(f raft.Future) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	return done
}

// transferLeadership hands the leadership to another node. Raft's own timeout starts only when it dequeues the request.
func (c *Coordinator) transferLeadership(r *raft.Raft) error {
	select {
	case err := <-watchFuture(r.LeadershipTransfer()):
		return err
	case <-time.After(4 * c.timeouts.Election): // twice raft's limit
		return raft.ErrEnqueueTimeout
	}
}

// run monitors the disk and the membership, and runs the leader loop when elected, until ctx is
// done.
func (node *raftNode) run(ctx context.Context, c *Coordinator) {
	var wg sync.WaitGroup
	defer wg.Wait()
	unresponsive := make(chan bool)
	wg.Go(func() { node.watchDisk(ctx, c, unresponsive) })
	wg.Go(func() { node.maintainMembership(ctx, c) })
	wg.Go(func() { node.snapshotAfterUpgrade(ctx, c) })
	node.leadWhenElected(ctx, c, unresponsive)
}

// checkMembers compares Config.Peers with the raft configuration, which takes precedence. It
// returns an error if they have no ID in common, and warns of other differences.
func (c *Coordinator) checkMembers(r *raft.Raft) error {
	stored := serversOf(r)
	if len(stored) == 0 {
		return nil // it will be replicated from the peers
	}
	configured := c.cfg.Peers
	if len(configured) == 0 {
		configured = []Peer{{ID: c.cfg.ID}}
	}
	var names []string
	same := 0
	for _, p := range configured {
		names = append(names, p.ID)
		if slices.ContainsFunc(stored, func(s raft.Server) bool { return string(s.ID) == p.ID }) {
			same++
		}
	}
	slices.Sort(names)
	switch {
	case same == 0:
		return fmt.Errorf("%w: data directory %s belongs to a cluster of %s, but this node is configured with %s; use the same IDs or another data directory",
			ErrConfig, c.cfg.DataDir, formatServerIDs(stored), strings.Join(names, ", "))
	case same < len(configured) || same < len(stored):
		c.log.Warn("the cluster's coordinators differ from --peers", "has", formatServerIDs(stored), "says", strings.Join(names, ", "),
			keyAdvice, "correct --peers, or change the membership with `mp coordinator members`")
	}
	return nil
}

// leadWhenElected runs a leader loop while this node is the raft leader and its disk responds,
// until ctx is done.
func (node *raftNode) leadWhenElected(ctx context.Context, c *Coordinator, unresponsive <-chan bool) {
	var wg sync.WaitGroup
	stopLoop := func() {}
	for {
		isLeader := false
		select {
		case isLeader = <-node.notify:
		case blocked := <-unresponsive:
			// After a short disk hang, raft may still be the leader and then sends no notification.
			isLeader = !blocked && node.raft.State() == raft.Leader
		case <-ctx.Done():
			stopLoop()
			wg.Wait()
			return
		}
		stopLoop()
		wg.Wait()
		stopLoop = func() {}
		if isLeader {
			var term context.Context
			term, stopLoop = context.WithCancel(ctx)
			wg.Go(func() { newLeaderLoop(c, node.raft).run(term) })
		}
	}
}

// watchDisk disconnects this node from its peers while its disk hangs. Raft writes the log in the
// goroutine that would step down, but sends heartbeats from others, so the followers would never
// start an election. It sends true to unresponsive when a hang begins, and false when it ends.
func (node *raftNode) watchDisk(ctx context.Context, c *Coordinator, unresponsive chan<- bool) {
	if node.singleNode {
		return // no other node could take over
	}
	tick := time.NewTicker(c.timeouts.FailAfter / 4)
	defer tick.Stop()
	paused := false
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		blocked := c.logs.pendingWriteDuration()
		if hung := blocked > c.timeouts.FailAfter; hung != paused {
			paused = hung
			node.streams.setPaused(paused)
			if paused {
				c.log.Error("disk is not responding; pausing raft traffic so that another coordinator becomes leader",
					"directory", c.cfg.DataDir, "since", blocked.Round(time.Millisecond), keyAdvice, "check the disk that contains "+c.cfg.DataDir)
			} else {
				c.log.Info("disk is responding again", "directory", c.cfg.DataDir)
			}
			select {
			case unresponsive <- paused:
			case <-ctx.Done():
				return
			}
		}
	}
}

// observePeers logs changes of the leader and of the peers' reachability. It also counts the leader
// changes, for metrics.
func (c *Coordinator) observePeers(r *raft.Raft) {
	var mu sync.Mutex // raft calls the observer from one goroutine per peer
	unresponsive := map[raft.ServerID]bool{}
	setUnresponsive := func(id raft.ServerID, down bool) bool {
		mu.Lock()
		defer mu.Unlock()
		changed := unresponsive[id] != down
		unresponsive[id] = down
		return changed
	}
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch d := o.Data.(type) {
		case raft.FailedHeartbeatObservation:
			if setUnresponsive(d.PeerID, true) {
				c.log.Warn("coordinator unreachable", keyNode, string(d.PeerID))
			}
		case raft.ResumedHeartbeatObservation:
			if setUnresponsive(d.PeerID, false) {
				c.log.Info("coordinator reachable again", keyNode, string(d.PeerID))
			}
		case raft.LeaderObservation:
			c.counters.observeLeader(string(d.LeaderID))
			if d.LeaderID != "" && string(d.LeaderID) != c.cfg.ID {
				c.log.Info("following the leader", keyNode, string(d.LeaderID))
			}
		}
		return false // there is no channel to deliver to
	}))
}
