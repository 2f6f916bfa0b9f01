package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Which coordinators there are is part of raft's log. Config.Peers says it to a cluster that begins, and where each of them is now.

// servers is the list of the log as this node knows it; empty: it knows none yet.
func (c *Coordinator) servers() []raft.Server {
	k := c.raftNode.Load()
	if k == nil {
		return nil
	}
	return serversOf(k.raft)
}

func serversOf(r *raft.Raft) []raft.Server {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return nil // never: it is read from memory
	}
	return future.Configuration().Servers
}

// peers are all nodes, this one included. An address may be another than when the node came into the log: --peers knows it.
func (c *Coordinator) peers() []Peer {
	given := c.cfg.Peers
	if len(given) == 0 {
		given = []Peer{{ID: c.cfg.ID, Address: c.address}}
	}
	servers := c.servers()
	if len(servers) == 0 {
		return given
	}
	all := make([]Peer, len(servers))
	for i, s := range servers {
		all[i] = Peer{ID: string(s.ID), Address: string(s.Address)}
		if at := slices.IndexFunc(given, func(p Peer) bool { return p.ID == all[i].ID }); at >= 0 {
			all[i].Address = given[at].Address
		}
	}
	return all
}

// isAlone says whether a list has this node and no other.
func (c *Coordinator) isAlone(all []raft.Server) bool {
	return len(all) == 1 && string(all[0].ID) == c.cfg.ID
}

// others are all nodes but this one.
func (c *Coordinator) others() []Peer {
	return slices.DeleteFunc(slices.Clone(c.peers()), func(p Peer) bool { return p.ID == c.cfg.ID })
}

// answering asks all others for a sign of life, and returns who is there, this node included.
func (c *Coordinator) answering(ctx context.Context) map[string]bool {
	var mu sync.Mutex
	there := map[string]bool{c.cfg.ID: true}
	var wg sync.WaitGroup
	for _, p := range c.others() {
		wg.Go(func() {
			_, err := c.askPast(ctx, p, false)
			mu.Lock()
			defer mu.Unlock()
			there[p.ID] = err == nil || status.Code(err) == codes.Unimplemented // an earlier version lives, too
		})
	}
	wg.Wait()
	return there
}

// members is the service by which the list is read and changed.
type members struct {
	mppb.UnimplementedCoordinatorsServer
	*Coordinator
}

// mostCoordinators is how many a cluster may have: more are slower and no safer.
const mostCoordinators = 7

// behind is how many entries of the log a node may lack when it gets its vote: a busy cluster writes some ten a second.
const behind = 64

func (m *members) Compare(_ context.Context, other *mppb.Memory) (*mppb.Memory, error) {
	fresh, err := m.isFresh()
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if other.Fresh {
		m.acquaintance.meet(other.Id)
	}
	level := uint32(membership.Level)
	if m.cfg.hooks.earlier {
		level = 0
	}
	return &mppb.Memory{Id: m.cfg.ID, Fresh: fresh, Level: level}, nil
}

// leads returns this node's raft and loop while it leads, or an error that names who does.
func (m *members) leads() (*raftNode, *leaderLoop, error) {
	k, r := m.raftNode.Load(), m.leading.Load()
	if k == nil || r == nil {
		return nil, nil, m.notLeader()
	}
	return k, r, nil
}

// Join first makes a node without memory one that does not count, which a majority of the others must agree to. What it has confirmed or
// voted for before then cannot matter any more.
func (m *members) Join(ctx context.Context, req *mppb.JoinRequest) (*mppb.JoinReply, error) {
	k, r, err := m.leads()
	if err != nil {
		return nil, err
	}
	all := m.servers()
	at := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == req.Id })
	switch {
	case at < 0:
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster's coordinators are %s, and %s is not one of them; add it with `mp coordinator members "+
			"add %s=HOST:PORT`",
			namesOf(all), req.Id, req.Id)
	case req.Id == m.cfg.ID:
		return nil, status.Errorf(codes.FailedPrecondition, "coordinator %s is already running at %s; use a different --id", req.Id, m.address)
	case !req.Fresh && all[at].Suffrage == raft.Voter:
		return &mppb.JoinReply{Votes: true}, nil
	case !req.Fresh:
		if k.raft.LastIndex() > req.Applied+behind {
			return &mppb.JoinReply{}, nil
		}
		if err := m.change(ctx, k.raft.AddVoter(all[at].ID, all[at].Address, 0, 0)); err != nil {
			return nil, err
		}
		m.note(ctx, r, false, "coordinator %s replicated the log and is now a voter", req.Id)
		return &mppb.JoinReply{Votes: true}, nil
	}
	// Somebody else with this ID may run where the cluster looks for it, or nobody.
	peers := m.peers()
	there := peers[slices.IndexFunc(peers, func(p Peer) bool { return p.ID == req.Id })]
	fresh, err := m.askPast(ctx, there, false)
	switch {
	case err != nil:
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster cannot reach coordinator %s at %s (%v); give all coordinators the same --peers", req.Id, there.Address, plainly(err))
	case !fresh.Fresh:
		return nil, status.Errorf(codes.FailedPrecondition, "coordinator %s is already running at %s with its raft log; use a different --id", req.Id, there.Address)
	}
	if all[at].Suffrage == raft.Voter {
		if err := m.change(ctx, k.raft.DemoteVoter(all[at].ID, 0, 0)); err != nil {
			return nil, err
		}
		m.note(ctx, r, true, "coordinator %s lost its data directory; it will replicate the log before becoming a voter", req.Id)
	}
	return &mppb.JoinReply{}, nil
}

// change waits until a majority has a change of the list.
func (m *members) change(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }() // it ends with the leadership, at the latest
	select {
	case err := <-done:
		switch {
		case err == nil:
			return nil
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrLeadershipTransferInProgress):
			return m.notLeader()
		}
		return status.Errorf(codes.FailedPrecondition, "change the coordinator membership: %v", err)
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// note tells the cluster's story of a change. That it may not be told does not undo it.
func (m *members) note(ctx context.Context, r *leaderLoop, warning bool, format string, args ...any) {
	_, err := r.propose(ctx, membership.Command{Note: &membership.Note{Topic: membership.TopicLeader, Warning: warning, Text: fmt.Sprintf(format, args...)}})
	if err != nil {
		m.log.Debug("cannot record the membership change in the event log", "error", err)
	}
}

func (m *members) List(ctx context.Context, _ *mppb.ListRequest) (*mppb.CoordinatorList, error) {
	if _, _, err := m.leads(); err != nil {
		return nil, err
	}
	out, there := &mppb.CoordinatorList{}, m.answering(ctx)
	servers := m.servers()
	for _, p := range m.peers() {
		at := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == p.ID })
		out.Coordinators = append(out.Coordinators, &mppb.Coordinator{
			Id: p.ID, Address: p.Address, Leads: p.ID == m.cfg.ID, Votes: at >= 0 && servers[at].Suffrage == raft.Voter, Answers: there[p.ID],
		})
	}
	return out, nil
}

func (m *members) Add(ctx context.Context, req *mppb.Coordinator) (*mppb.CoordinatorList, error) {
	k, r, err := m.leads()
	if err != nil {
		return nil, err
	}
	refuse := func(format string, args ...any) (*mppb.CoordinatorList, error) {
		return nil, status.Errorf(codes.FailedPrecondition, format, args...)
	}
	host, port, err := net.SplitHostPort(req.Address)
	if req.Id == "" || len(req.Id) > 255 || strings.ContainsAny(req.Id, "=,") || err != nil || port == "" || port == "0" || everywhere(host) {
		return nil, status.Errorf(codes.InvalidArgument, "invalid peer %s=%s: expected ID=HOST:PORT with an address that other machines can reach", req.Id, req.Address)
	}
	peers := m.peers()
	for _, p := range peers {
		switch {
		case p == Peer{ID: req.Id, Address: req.Address}:
			return m.List(ctx, nil)
		case p.ID == req.Id:
			return refuse("coordinator %s already exists at %s; to move it, restart the coordinators one at a time with its new address in --peers; a "+
				"coordinator on another machine needs a different ID", p.ID, p.Address)
		case p.Address == req.Address:
			return refuse("coordinator %s already exists at %s", p.ID, p.Address)
		}
	}
	if len(peers) >= mostCoordinators {
		return refuse("the cluster already has the maximum of %d coordinators; remove one first", len(peers))
	}
	if client.IsRemote(req.Address) && !client.IsRemote(m.address) {
		return refuse("this coordinator advertises the loopback address %s; restart it with --listen and --advertise addresses that other machines can reach", m.address)
	}
	// The newcomer learns from the log where the others are: it may know them only by old addresses.
	for i, s := range m.servers() {
		if a := raft.ServerAddress(peers[i].Address); s.Address != a {
			if err := m.change(ctx, k.raft.AddNonvoter(s.ID, a, 0, 0)); err != nil { // of a voter, it changes the address alone
				return nil, err
			}
		}
	}
	if err := m.change(ctx, k.raft.AddNonvoter(raft.ServerID(req.Id), raft.ServerAddress(req.Address), 0, 0)); err != nil {
		return nil, err
	}
	m.note(ctx, r, false, "coordinator %s at %s was added by %s", req.Id, req.Address, client.Who(ctx))
	return m.List(ctx, nil)
}

func (m *members) Remove(ctx context.Context, req *mppb.Coordinator) (*mppb.CoordinatorList, error) {
	k, r, err := m.leads()
	if err != nil {
		return nil, err
	}
	all := m.servers()
	at := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == req.Id })
	if at < 0 {
		return nil, status.Errorf(codes.NotFound, "unknown coordinator %s; the members are %s", req.Id, namesOf(all))
	}
	voters, answer, there := 0, 0, m.answering(ctx)
	for i, s := range all {
		if i != at && s.Suffrage == raft.Voter {
			voters++
			if there[string(s.ID)] {
				answer++
			}
		}
	}
	if answer <= voters/2 {
		return nil, status.Errorf(codes.FailedPrecondition, "removing coordinator %s would lose quorum (%d of %d voters reachable); start the others first", req.Id, answer, voters)
	}
	if req.Id == m.cfg.ID { // another one leads first, and is asked next
		if err := m.change(ctx, k.raft.LeadershipTransfer()); err != nil {
			return nil, err
		}
		return nil, m.notLeader()
	}
	if err := m.change(ctx, k.raft.RemoveServer(all[at].ID, 0, 0)); err != nil {
		return nil, err
	}
	m.note(ctx, r, false, "coordinator %s was removed by %s", req.Id, client.Who(ctx))
	return m.List(ctx, nil)
}

// namesOf is a list of coordinators for people.
func namesOf(all []raft.Server) string {
	var names []string
	for _, s := range all {
		names = append(names, string(s.ID))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
