package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/rpc"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// This file starts a fresh node, one that has no raft log. Raft assumes that no node forgets its entries or votes: a
// node that lost its disk could help elect a leader that lacks committed entries. Such a node therefore stays out of
// raft until either all its peers are fresh too, as in a new cluster, or a majority of them has demoted it to a
// non-voter.

// startupState is what this node has learned about its peers since it started. It is safe for
// concurrent use.
type startupState struct {
	mu      sync.Mutex
	fresh   map[string]bool // by ID: the peer was seen without raft history
	waiting string          // why this node has not joined raft yet; empty once it has
}

func (s *startupState) markFresh(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fresh == nil {
		s.fresh = map[string]bool{}
	}
	s.fresh[id] = true
}

func (s *startupState) isFresh(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fresh[id]
}

func (s *startupState) setWaitReason(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting = reason
}

func (s *startupState) waitReason() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting
}

// lastTermAndIndex returns this node's current raft term and the index of its last log entry.
func (c *Coordinator) lastTermAndIndex() (term, last uint64, err error) {
	if node := c.raftNode.Load(); node != nil {
		return node.raft.CurrentTerm(), node.raft.LastIndex(), nil
	}
	if last, err = c.logs.LastIndex(); err == nil {
		if term, err = c.logs.GetUint64([]byte(currentTermKey)); errors.Is(err, raftboltdb.ErrKeyNotFound) {
			err = nil
		}
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read the raft log in %s: %w", c.cfg.DataDir, err)
	}
	return term, last, nil
}

// isFresh reports whether this node's log holds at most the bootstrap configuration. Every leader
// starts by writing an entry, which a majority stores before any other.
func (c *Coordinator) isFresh() (bool, error) {
	term, last, err := c.lastTermAndIndex()
	return term <= 1 && last <= 1, err
}

// awaitMembership blocks until this node may run raft or ctx is done. A node without a raft log
// first bootstraps a new cluster or joins the existing one as a non-voter. It also returns the
// first error from fatal, which reports failed components.
func (c *Coordinator) awaitMembership(ctx context.Context, fatal <-chan error) error {
	term, last, err := c.lastTermAndIndex()
	// A bootstrap writes term 1, and then its log entry. Elections start with term 2, so the reset loses no vote.
	isBootstrapIncomplete := err == nil && term == 1 && last == 0
	if isBootstrapIncomplete {
		term = 0
		err = c.logs.raftStore.SetUint64([]byte(currentTermKey), 0)
	}
	if err != nil || term > 0 || last > 0 {
		return err
	}
	others := c.otherPeers()
	quietUntil := time.Now().Add(2*c.cfg.FailAfter + time.Second) // coordinators rarely start at the same moment
	logged := ""
	pause := min(max(c.cfg.FailAfter/20, 20*time.Millisecond), time.Second)
	for {
		hasHistory, missing := c.pollPeers(ctx, others)
		message := "waiting for all coordinators in --peers to bootstrap a new cluster"
		reason := "missing: " + strings.Join(missing, ", ")
		switch {
		case len(missing) == 0 && !hasHistory:
			return c.bootstrap()
		case hasHistory:
			message = "this coordinator has an empty data directory; it will join once a quorum of the others is running"
			c.startup.setWaitReason(message)
			err := c.skipPastRemovals(ctx, others)
			if err == nil {
				_, err = c.requestJoin(ctx, others, &mppb.JoinRequest{Id: c.cfg.ID, Fresh: true})
			}
			if err == nil {
				c.startup.setWaitReason("")
				c.log.Warn("this coordinator has an empty data directory; replicating the raft log before becoming a voter")
				return nil
			}
			reason = client.TranslateError(err).Error()
		}
		c.startup.setWaitReason(message + "; " + reason)
		if time.Now().After(quietUntil) { // back off: the wait may now take days
			pause = max(c.cfg.FailAfter/2, pause)
			if message != logged && ctx.Err() == nil {
				logged = message
				c.log.Warn(message, "reason", reason)
			}
		}
		select {
		case <-time.After(pause):
		case err := <-fatal:
			return err
		case <-ctx.Done():
			return nil
		}
	}
}

// pollPeers queries the peers for their raft history, and remembers the fresh ones. It reports
// whether any other has a history, and describes those that were never reached.
func (c *Coordinator) pollPeers(ctx context.Context, others []Peer) (hasHistory bool, missing []string) {
	type response struct {
		fresh bool
		err   error
	}
	responses := make([]response, len(others))
	var wg sync.WaitGroup
	for i, p := range others {
		wg.Go(func() {
			state, err := c.queryPeer(ctx, p, true)
			responses[i] = response{state.GetFresh(), err}
		})
	}
	wg.Wait()
	for i, p := range others {
		resp := responses[i]
		if resp.err == nil && resp.fresh {
			c.startup.markFresh(p.ID)
		}
		if c.startup.isFresh(p.ID) { // it may have bootstrapped or exited since
			continue
		}
		if resp.err == nil {
			hasHistory = true
		} else {
			missing = append(missing, fmt.Sprintf("%s at %s (%s)", p.ID, p.Address, rpc.DialErrorText(resp.err)))
		}
	}
	return hasHistory, missing
}

// queryPeer returns whether a peer is fresh. fresh reports this node's own state to the peer.
func (c *Coordinator) queryPeer(ctx context.Context, p Peer, fresh bool) (*mppb.Memory, error) {
	conn, err := c.conns.Connect(p)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, max(c.cfg.FailAfter, time.Second))
	defer cancel()
	m, err := mppb.NewCoordinatorsClient(conn).Compare(ctx, &mppb.Memory{Id: c.cfg.ID, Fresh: fresh})
	if err == nil && m.Id != p.ID {
		err = fmt.Errorf("that address belongs to coordinator %s; give all coordinators the same --peers and each a unique --id", m.Id)
	}
	return m, err
}

// skipPastRemovals keeps this node from deleting the runs of jobs that were removed before it
// joined. It may already have deleted them before it lost its data directory, so a directory with
// such a name has been restored since.
func (c *Coordinator) skipPastRemovals(ctx context.Context, others []Peer) error {
	return c.callLeader(ctx, others, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		cluster, err := mppb.NewClusterClient(conn).Status(ctx, &mppb.StatusRequest{})
		if err != nil {
			return err
		}
		return c.Files.SkipRemovals(cluster.RaftIndex)
	})
}

// requestJoin asks the leader to demote this node, if req.Fresh, or else to promote it once it has
// caught up. It reports whether this node is a voter.
func (c *Coordinator) requestJoin(ctx context.Context, others []Peer, req *mppb.JoinRequest) (isVoter bool, err error) {
	err = c.callLeader(ctx, others, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		reply, err := mppb.NewCoordinatorsClient(conn).Join(ctx, req)
		isVoter = reply.GetVotes()
		return err
	})
	return isVoter, err
}

// callLeader runs an RPC against the leader among others. It times out after a few seconds.
func (c *Coordinator) callLeader(ctx context.Context, others []Peer, call func(context.Context, grpc.ClientConnInterface) error) error {
	var addresses []string
	for _, p := range others {
		addresses = append(addresses, p.Address)
	}
	leader, err := client.NewClient(client.ClientConfig{
		Addresses: addresses, Token: c.cfg.Token, Version: c.cfg.Version, FailAfter: c.cfg.FailAfter, Dial: c.cfg.hooks.dial,
	})
	if err != nil {
		return err
	}
	defer leader.Close()
	ctx, cancel := context.WithTimeout(ctx, max(5*c.cfg.FailAfter, 5*time.Second))
	defer cancel()
	return leader.Do(ctx, call)
}

// bootstrap writes the list of coordinators as the first entry of an empty log. Every node of a new
// cluster writes the same entry.
func (c *Coordinator) bootstrap() error {
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(c.cfg.ID)
	cfg.Logger = newRaftLogger(c.log)
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(c.cfg.DataDir, 2, cfg.Logger)
	if err != nil {
		return fmt.Errorf("open the snapshots in %s: %w", c.cfg.DataDir, err)
	}
	var all raft.Configuration
	for _, p := range c.peers() {
		all.Servers = append(all.Servers, raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.Address)})
	}
	err = raft.BootstrapCluster(cfg, c.logs.raftStore, c.logs.raftStore, snapshots, nil, all)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // only a snapshot is left; raft resumes from it
		return fmt.Errorf("bootstrap a cluster in %s: %w", c.cfg.DataDir, err)
	}
	c.startup.setWaitReason("")
	return nil
}

// maintainMembership requests promotion to voter once this node has replicated the log. It signals
// a raft restart when the cluster changes between one node and several, and returns then or when
// ctx is done.
func (node *raftNode) maintainMembership(ctx context.Context, c *Coordinator) {
	pause := max(c.cfg.FailAfter/8, 20*time.Millisecond)
	timer := time.NewTimer(pause)
	defer timer.Stop()
	refused := false
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		timer.Reset(pause)
		all := c.servers()
		self := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == c.cfg.ID })
		if len(all) == 0 { // no configuration has been replicated yet
			continue
		}
		switch {
		case c.isSingleNode(all) != node.singleNode:
			node.restart <- struct{}{}
			return
		case self < 0 || all[self].Suffrage != raft.Voter: // a non-voter, removed, or still lacking the entry that added it
			_, err := c.requestJoin(ctx, c.otherPeers(), &mppb.JoinRequest{Id: c.cfg.ID, Applied: node.raft.AppliedIndex()})
			if status.Code(err) == codes.FailedPrecondition && !refused {
				refused = true
				c.log.Warn("this coordinator is no longer a member of the cluster", "reason", client.TranslateError(err))
			}
			if err != nil {
				timer.Reset(c.cfg.FailAfter)
			}
		}
	}
}
