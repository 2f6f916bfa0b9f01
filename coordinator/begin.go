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

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// This file is how a node without a log begins. Raft counts on nobody forgetting what it has confirmed or voted for: a node whose disk was
// lost could otherwise help to elect a leader that lacks entries, which are then lost everywhere. So such a node takes no part in raft until
// either all others are new as well, which is the first start of a cluster, or a majority of the others has agreed to count without its vote.

// acquaintance is what this node has learned of the others since it started. Safe for concurrent use.
type acquaintance struct {
	mu      sync.Mutex
	fresh   map[string]bool // by ID: it had no past either
	waiting string          // why this node does not take part yet; empty: it does
}

func (a *acquaintance) meet(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fresh == nil {
		a.fresh = map[string]bool{}
	}
	a.fresh[id] = true
}

func (a *acquaintance) isFresh(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.fresh[id]
}

// wait notes why this node waits.
func (a *acquaintance) wait(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiting = why
}

func (a *acquaintance) why() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.waiting
}

// past is what this node's log says: the latest term that it knows and the last entry.
func (c *Coordinator) past() (term, last uint64, err error) {
	if k := c.raftNode.Load(); k != nil {
		return k.raft.CurrentTerm(), k.raft.LastIndex(), nil
	}
	if last, err = c.logs.LastIndex(); err == nil {
		if term, err = c.logs.GetUint64([]byte(currentTerm)); errors.Is(err, raftboltdb.ErrKeyNotFound) {
			err = nil
		}
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read the raft log in %s: %w", c.cfg.DataDir, err)
	}
	return term, last, nil
}

// isFresh says whether nothing has happened yet as far as this node's log knows: at most, the list of coordinators is in it. Whoever leads
// writes an entry at once, which a majority has before any other.
func (c *Coordinator) isFresh() (bool, error) {
	term, last, err := c.past()
	return term <= 1 && last <= 1, err
}

// begin returns once this node may run raft, or when ctx ends.
func (c *Coordinator) begin(ctx context.Context, broken <-chan error) error {
	term, last, err := c.past()
	if err != nil || term > 0 || last > 0 {
		return err
	}
	others := c.others()
	quiet := time.Now().Add(2*c.cfg.FailAfter + time.Second) // coordinators are seldom started in the same instant
	said := ""
	pause := min(max(c.cfg.FailAfter/20, 20*time.Millisecond), time.Second)
	for {
		remembers, missing := c.compare(ctx, others)
		what, why := "waiting for all coordinators in --peers to bootstrap a new cluster", "missing: "+strings.Join(missing, ", ")
		switch {
		case len(missing) == 0 && !remembers:
			return c.bootstrap()
		case remembers:
			what = "this coordinator has an empty data directory; it will join once a quorum of the others is running"
			c.acquaintance.wait(what)
			err := c.skipPastRemovals(ctx, others)
			if err == nil {
				_, err = c.join(ctx, others, &mppb.JoinRequest{Id: c.cfg.ID, Fresh: true})
			}
			if err == nil {
				c.acquaintance.wait("")
				c.log.Warn("this coordinator has an empty data directory; replicating the raft log before becoming a voter")
				return nil
			}
			why = client.Translate(err).Error()
		}
		c.acquaintance.wait(what + "; " + why)
		if time.Now().After(quiet) { // it may take days now
			pause = max(c.cfg.FailAfter/2, pause)
			if what != said && ctx.Err() == nil {
				said = what
				c.log.Warn(what, "reason", why)
			}
		}
		select {
		case <-time.After(pause):
		case err := <-broken:
			return err
		case <-ctx.Done():
			return nil
		}
	}
}

// compare asks the others whether they are new. Missing are those of whom nobody knows.
func (c *Coordinator) compare(ctx context.Context, others []Peer) (remembers bool, missing []string) {
	type answer struct {
		fresh bool
		err   error
	}
	answers := make([]answer, len(others))
	var wg sync.WaitGroup
	for i, p := range others {
		wg.Go(func() {
			past, err := c.askPast(ctx, p, true)
			answers[i] = answer{past.GetFresh(), err}
		})
	}
	wg.Wait()
	for i, p := range others {
		switch a := answers[i]; {
		case a.err == nil && a.fresh:
			c.acquaintance.meet(p.ID)
		case c.acquaintance.isFresh(p.ID): // and has begun since, or ended
		case a.err == nil, status.Code(a.err) == codes.Unimplemented: // one of an earlier version does not say
			remembers = true
		default:
			missing = append(missing, fmt.Sprintf("%s at %s (%s)", p.ID, p.Address, plainly(a.err)))
		}
	}
	return remembers, missing
}

// plainly is why a coordinator cannot be asked, without what gRPC says around it.
func plainly(err error) string {
	text := client.Translate(err).Error()
	if _, why, ok := strings.Cut(text, "Error while dialing: "); ok {
		text = strings.TrimSuffix(why, `"`)
	}
	return text
}

// askPast asks a coordinator whether it is new and what it can apply, and tells it whether this one is new.
func (c *Coordinator) askPast(ctx context.Context, p Peer, fresh bool) (*mppb.Memory, error) {
	conn, err := c.peerConn(p)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.asNode(ctx), max(c.cfg.FailAfter, time.Second))
	defer cancel()
	m, err := mppb.NewCoordinatorsClient(conn).Compare(ctx, &mppb.Memory{Id: c.cfg.ID, Fresh: fresh})
	if err == nil && m.Id != p.ID {
		err = fmt.Errorf("that address belongs to coordinator %s; give all coordinators the same --peers and each a unique --id", m.Id)
	}
	return m, err
}

// skipPastRemovals keeps this node from deleting the runs of jobs that were removed before it came: it may have done so with its lost data
// directory, and what has such a name now was put back.
func (c *Coordinator) skipPastRemovals(ctx context.Context, others []Peer) error {
	return c.askLeader(ctx, others, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		now, err := mppb.NewClusterClient(conn).Status(ctx, &mppb.StatusRequest{})
		if err != nil {
			return err
		}
		return c.logs.SetUint64([]byte(removedKey), now.RaftIndex)
	})
}

// join asks whoever leads to take this node in, and says whether it votes.
func (c *Coordinator) join(ctx context.Context, others []Peer, req *mppb.JoinRequest) (votes bool, err error) {
	err = c.askLeader(ctx, others, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		reply, err := mppb.NewCoordinatorsClient(conn).Join(ctx, req)
		votes = reply.GetVotes()
		return err
	})
	return votes, err
}

// askLeader calls whichever of the others leads, and gives up after a few seconds.
func (c *Coordinator) askLeader(ctx context.Context, others []Peer, ask func(context.Context, grpc.ClientConnInterface) error) error {
	var addresses []string
	for _, p := range others {
		addresses = append(addresses, p.Address)
	}
	leader, err := client.NewClient(client.ClientConfig{Addresses: addresses, Token: c.cfg.Token, FailAfter: c.cfg.FailAfter, Dial: c.cfg.hooks.dial})
	if err != nil {
		return err
	}
	defer leader.Close()
	ctx, cancel := context.WithTimeout(ctx, max(5*c.cfg.FailAfter, 5*time.Second))
	defer cancel()
	return leader.Do(ctx, ask)
}

// bootstrap writes the list of coordinators as the first entry of an empty log: every node of a new cluster writes the same.
func (c *Coordinator) bootstrap() error {
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.Logger = raft.ServerID(c.cfg.ID), newRaftLogger(c.log)
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(c.cfg.DataDir, 2, cfg.Logger)
	if err != nil {
		return fmt.Errorf("open the snapshots in %s: %w", c.cfg.DataDir, err)
	}
	var all raft.Configuration
	for _, p := range c.peers() {
		all.Servers = append(all.Servers, raft.Server{ID: raft.ServerID(p.ID), Address: raft.ServerAddress(p.Address)})
	}
	err = raft.BootstrapCluster(cfg, c.logs.logs, c.logs.logs, snapshots, nil, all)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // the log is gone, and a snapshot is left: raft goes on from that
		return fmt.Errorf("bootstrap a cluster in %s: %w", c.cfg.DataDir, err)
	}
	c.acquaintance.wait("")
	return nil
}

// keepPlace looks after this node's place in the list of coordinators until ctx ends: it asks for its vote once it has copied the log, and
// says when raft must begin again because this node is not alone any more, or is now.
func (k *raftNode) keepPlace(ctx context.Context, c *Coordinator) {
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
		own := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == c.cfg.ID })
		switch {
		case len(all) == 0: // nothing has arrived yet
		case c.isAlone(all) != k.alone:
			k.regroup <- struct{}{}
			return
		case own < 0 || all[own].Suffrage != raft.Voter: // it was removed, or has not copied the entry yet by which it was added
			_, err := c.join(ctx, c.others(), &mppb.JoinRequest{Id: c.cfg.ID, Applied: k.raft.AppliedIndex()})
			if status.Code(err) == codes.FailedPrecondition && !refused {
				refused = true
				c.log.Warn("this coordinator is no longer a member of the cluster", "reason", client.Translate(err))
			}
			if err != nil {
				timer.Reset(c.cfg.FailAfter)
			}
		}
	}
}
