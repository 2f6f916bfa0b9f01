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

// raftNode is one life of raft in this node, with its connections and its leader loops. It ends with the node, or when raft has lost
// its disk for a while: then another begins on the same log, as after a crash.
type raftNode struct {
	raft      *raft.Raft
	transport *raft.NetworkTransport
	streams   *transport
	notify    chan bool     // raft says whether this node leads
	replay    uint64        // entries of the log up to here are from before this life
	alone     bool          // there is no other node: time-outs are short
	regroup   chan struct{} // gets one when that has changed
}

// startRaft opens the snapshots and starts raft on them.
func (c *Coordinator) startRaft() (*raftNode, error) {
	k, err := c.startRaftAs(len(c.cfg.Peers) <= 1)
	if err != nil {
		return nil, err
	}
	if known := serversOf(k.raft); len(known) > 0 && k.alone != c.isAlone(known) {
		k.stop(c) // the list has changed since --peers was written
		if k, err = c.startRaftAs(!k.alone); err != nil {
			return nil, err
		}
	}
	if err := c.checkMembers(k.raft); err != nil {
		k.stop(c)
		return nil, err
	}
	c.observe(k.raft)
	return k, nil
}

// startRaftAs starts raft with the time-outs of a node that is alone, or not.
func (c *Coordinator) startRaftAs(alone bool) (_ *raftNode, err error) {
	logger := newRaftLogger(c.log)
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(c.cfg.DataDir, 2, logger)
	if err != nil {
		return nil, fmt.Errorf("open the snapshots in %s: %w", c.cfg.DataDir, err)
	}
	k := &raftNode{streams: newTransport(c), notify: make(chan bool, 64), alone: alone, regroup: make(chan struct{}, 1)}
	if k.replay, err = c.logs.LastIndex(); err != nil {
		return nil, fmt.Errorf("read the raft log in %s: %w", c.cfg.DataDir, err)
	}
	election := c.times.Election
	k.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: k.streams, Logger: logger, Stream: k.streams, MaxPool: 3, Timeout: max(2*election, 500*time.Millisecond), MsgpackUseNewTimeFormat: true,
	})
	defer func() {
		if err != nil {
			k.stop(c)
		}
	}()
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.Logger, cfg.NotifyCh = raft.ServerID(c.cfg.ID), logger, k.notify
	cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = election, election, election
	if alone { // nobody else can lead: do not wait for somebody
		cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = 20*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond
	}
	cfg.CommitTimeout = min(50*time.Millisecond, election/4)
	cfg.SnapshotInterval, cfg.SnapshotThreshold, cfg.TrailingLogs = 30*time.Second, 8192, 4096
	cfg.NoLegacyTelemetry = true
	cache, err := raft.NewLogCache(512, c.logs)
	if err != nil {
		return nil, err
	}
	if k.raft, err = raft.NewRaft(cfg, c.fsm, cache, c.logs, snapshots, k.transport); err != nil {
		return nil, fmt.Errorf("start raft in %s: %w", c.cfg.DataDir, err)
	}
	return k, nil
}

// stop ends raft without a word to anybody.
func (k *raftNode) stop(c *Coordinator) {
	k.transport.Close()
	if k.raft != nil {
		if err := k.raft.Shutdown().Error(); err != nil {
			c.log.Debug("raft did not shut down cleanly", "error", err)
		}
	}
}

// run leads whenever raft says so, until ctx ends.
func (k *raftNode) run(ctx context.Context, c *Coordinator) {
	var wg sync.WaitGroup
	defer wg.Wait()
	silent := make(chan bool)
	wg.Go(func() { k.watchDisk(ctx, c, silent) })
	wg.Go(func() { k.keepPlace(ctx, c) })
	k.leadWhenElected(ctx, c, silent)
}

// checkMembers compares the list of coordinators that this node was given with the one that the log holds, which counts.
func (c *Coordinator) checkMembers(r *raft.Raft) error {
	stored := serversOf(r)
	if len(stored) == 0 {
		return nil // it is to be copied from the others
	}
	given := c.cfg.Peers
	if len(given) == 0 {
		given = []Peer{{ID: c.cfg.ID}}
	}
	var names []string
	same := 0
	for _, p := range given {
		names = append(names, p.ID)
		if slices.ContainsFunc(stored, func(s raft.Server) bool { return string(s.ID) == p.ID }) {
			same++
		}
	}
	slices.Sort(names)
	switch {
	case same == 0:
		return fmt.Errorf("%w: data directory %s belongs to a cluster of %s, but this node is configured with %s; use the same IDs or another data directory",
			ErrConfig, c.cfg.DataDir, namesOf(stored), strings.Join(names, ", "))
	case same < len(given) || same < len(stored):
		c.log.Warn("the cluster's coordinators differ from --peers", "has", namesOf(stored), "says", strings.Join(names, ", "),
			keyAdvice, "correct --peers, or change the membership with `mp coordinator members`")
	}
	return nil
}

// leadWhenElected runs a leader loop whenever raft says that this node leads and its disk answers, until ctx ends.
func (k *raftNode) leadWhenElected(ctx context.Context, c *Coordinator, silent <-chan bool) {
	var wg sync.WaitGroup
	end := func() {}
	for {
		leads := false
		select {
		case leads = <-k.notify:
		case hangs := <-silent:
			// When the disk answers again raft may not have noticed that it was cut off, and say nothing: then it still leads.
			leads = !hangs && k.raft.State() == raft.Leader
		case <-ctx.Done():
			end()
			wg.Wait()
			return
		}
		end()
		wg.Wait()
		end = func() {}
		if leads {
			var term context.Context
			term, end = context.WithCancel(ctx)
			wg.Go(func() { newLeaderLoop(c, k.raft).run(term) })
		}
	}
}

// watchDisk cuts this node off from the others while its disk does not answer: raft writes its log in the goroutine that
// would step down, but not in those that tell the others that the leader lives, so they would wait for ever.
func (k *raftNode) watchDisk(ctx context.Context, c *Coordinator, silent chan<- bool) {
	if k.alone {
		return // there is nobody who could lead instead
	}
	tick := time.NewTicker(c.times.FailAfter / 4)
	defer tick.Stop()
	muted := false
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		hangs := c.logs.hanging()
		if now := hangs > c.times.FailAfter; now != muted {
			muted = now
			k.streams.mute(muted)
			if muted {
				c.log.Error("disk is not responding; pausing raft traffic so that another coordinator becomes leader",
					"directory", c.cfg.DataDir, "since", hangs.Round(time.Millisecond), keyAdvice, "check the disk that contains "+c.cfg.DataDir)
			} else {
				c.log.Info("disk is responding again", "directory", c.cfg.DataDir)
			}
			select {
			case silent <- muted:
			case <-ctx.Done():
				return
			}
		}
	}
}

// observe tells a person when another coordinator does not answer.
func (c *Coordinator) observe(r *raft.Raft) {
	var mu sync.Mutex // raft looks at each of the others in a goroutine of its own
	silent := map[raft.ServerID]bool{}
	change := func(id raft.ServerID, now bool) bool {
		mu.Lock()
		defer mu.Unlock()
		changed := silent[id] != now
		silent[id] = now
		return changed
	}
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch d := o.Data.(type) {
		case raft.FailedHeartbeatObservation:
			if change(d.PeerID, true) {
				c.log.Warn("coordinator unreachable", keyNode, string(d.PeerID))
			}
		case raft.ResumedHeartbeatObservation:
			if change(d.PeerID, false) {
				c.log.Info("coordinator reachable again", keyNode, string(d.PeerID))
			}
		case raft.LeaderObservation:
			c.counts.leads(string(d.LeaderID))
			if d.LeaderID != "" && string(d.LeaderID) != c.cfg.ID {
				c.log.Info("following the leader", keyNode, string(d.LeaderID))
			}
		}
		return false // nothing is to be delivered
	}))
}
