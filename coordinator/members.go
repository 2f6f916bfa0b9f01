package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/coordinator/runfiles"
	"mp/internal/ctxtime"
	"mp/internal/shell"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// This file manages the raft configuration. A member here is a coordinator in it, also called a node or peer. The
// raft log defines the members; Config.Peers supplies the initial list and the current addresses.

// servers returns the raft configuration known to this node. It is empty if there is none yet.
func (c *Coordinator) servers() []raft.Server {
	node := c.raftNode.Load()
	if node == nil {
		return nil
	}
	return serversOf(node.raft)
}

func serversOf(r *raft.Raft) []raft.Server {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return nil // unreachable: the configuration is read from memory
	}
	return future.Configuration().Servers
}

// peers returns all nodes, including this one. Addresses from --peers override those in the log,
// which may be outdated.
func (c *Coordinator) peers() []Peer {
	configured := c.cfg.Peers
	if len(configured) == 0 {
		configured = []Peer{{ID: c.cfg.ID, Address: c.address}}
	}
	servers := c.servers()
	if len(servers) == 0 {
		return configured
	}
	all := make([]Peer, len(servers))
	for i, s := range servers {
		all[i] = Peer{ID: string(s.ID), Address: string(s.Address)}
		if index := slices.IndexFunc(configured, func(p Peer) bool { return p.ID == all[i].ID }); index >= 0 {
			all[i].Address = configured[index].Address
		}
	}
	return all
}

// isSingleNode reports whether this node is the only server in all.
func (c *Coordinator) isSingleNode(all []raft.Server) bool {
	return len(all) == 1 && string(all[0].ID) == c.cfg.ID
}

// otherPeers returns all nodes except this one.
func (c *Coordinator) otherPeers() []Peer {
	return slices.DeleteFunc(slices.Clone(c.peers()), func(p Peer) bool { return p.ID == c.cfg.ID })
}

// reachablePeers pings all peers and reports, by ID, which nodes are reachable. It includes this
// node.
func (c *Coordinator) reachablePeers(ctx context.Context) map[string]bool {
	var mu sync.Mutex
	reachable := map[string]bool{c.cfg.ID: true}
	var wg sync.WaitGroup
	for _, p := range c.otherPeers() {
		wg.Go(func() {
			_, err := c.queryPeer(ctx, p, false)
			mu.Lock()
			defer mu.Unlock()
			reachable[p.ID] = err == nil
		})
	}
	wg.Wait()
	return reachable
}

// memberService implements the Coordinators gRPC service, which reads and changes the raft
// configuration.
type memberService struct {
	mppb.UnimplementedCoordinatorsServer
	*Coordinator
}

// maxCoordinators limits the cluster size. More nodes are slower and hardly safer.
const maxCoordinators = 7

// maxPromotionLag is how many log entries a node may lack when it becomes a voter. A busy cluster
// writes about ten per second.
const maxPromotionLag = 64

// Compare tells another coordinator this node's ID and whether it is fresh (has no raft history).
// It remembers a caller that is fresh, because a new cluster starts only if all nodes are.
func (m *memberService) Compare(_ context.Context, other *mppb.Memory) (*mppb.Memory, error) {
	fresh, err := m.isFresh()
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if other.Fresh {
		m.startup.markFresh(other.Id)
	}
	return &mppb.Memory{Id: m.cfg.ID, Fresh: fresh}, nil
}

// leaderState returns this node's raft instance and leader loop, or a redirect error if it is not
// the leader.
func (m *memberService) leaderState() (*raftNode, *leaderLoop, error) {
	node := m.raftNode.Load()
	loop := m.leading.Load()
	if node == nil || loop == nil {
		return nil, nil, m.notLeader()
	}
	return node, loop, nil
}

// Join demotes a node that lost its log to a non-voter, and promotes it again once it has caught
// up. After a majority has committed the demotion, the node's forgotten entries and votes no longer
// matter. The node calls it with req.Fresh for the demotion, and then repeatedly without; the reply
// indicates whether it is a voter.
func (m *memberService) Join(ctx context.Context, req *mppb.JoinRequest) (*mppb.JoinReply, error) {
	node, loop, err := m.leaderState()
	if err != nil {
		return nil, err
	}
	all := m.servers()
	index := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == req.Id })
	switch {
	case index < 0:
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster's coordinators are %s, and %s is not one of them; add it with `%s`",
			formatServerIDs(all), req.Id, shell.Command("mp coordinator members add {}", req.Id+"=HOST:PORT"))
	case req.Id == m.cfg.ID:
		return nil, status.Errorf(codes.FailedPrecondition, "coordinator %s is already running at %s; use a different --id",
			req.Id, m.address)
	case !req.Fresh && all[index].Suffrage == raft.Voter:
		return &mppb.JoinReply{Votes: true}, nil
	case !req.Fresh:
		if node.raft.LastIndex() > req.Applied+maxPromotionLag {
			return &mppb.JoinReply{}, nil
		}
		if err := m.awaitChange(ctx, node.raft.AddVoter(all[index].ID, all[index].Address, 0, 0)); err != nil {
			return nil, err
		}
		m.recordChange(ctx, loop, false, "coordinator %s replicated the log and is now a voter", req.Id)
		return &mppb.JoinReply{Votes: true}, nil
	}

	// Check that the node at this ID's address is reachable and has no log: another process may be
	// using the ID.
	peers := m.peers()
	peer := peers[slices.IndexFunc(peers, func(p Peer) bool { return p.ID == req.Id })]
	peerState, err := m.queryPeer(ctx, peer, false)
	switch {
	case err != nil:
		return nil, status.Errorf(codes.FailedPrecondition,
			"the cluster cannot reach coordinator %s at %s (%v); give all coordinators the same --peers",
			req.Id, peer.Address, rpc.DialErrorText(err))
	case !peerState.Fresh:
		return nil, status.Errorf(codes.FailedPrecondition,
			"coordinator %s is already running at %s with its raft log; use a different --id", req.Id, peer.Address)
	}
	if all[index].Suffrage == raft.Voter {
		if err := m.awaitChange(ctx, node.raft.DemoteVoter(all[index].ID, 0, 0)); err != nil {
			return nil, err
		}
		m.recordChange(ctx, loop, true, "coordinator %s lost its data directory; it will replicate the log before becoming a voter", req.Id)
	}
	return &mppb.JoinReply{}, nil
}

// awaitChange waits until a configuration change or leadership transfer completes.
func (m *memberService) awaitChange(ctx context.Context, f raft.Future) error {
	select {
	case err := <-watchFuture(f):
		switch {
		case err == nil:
			return nil
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost),
			errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrLeadershipTransferInProgress):
			return m.notLeader()
		}
		return status.Errorf(codes.FailedPrecondition, "change the coordinator membership: %v", err)
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// recordChange adds a membership change to the cluster's event log. A failure does not undo the
// change.
func (m *memberService) recordChange(ctx context.Context, loop *leaderLoop, warning bool, format string, args ...any) {
	_, err := loop.propose(ctx, membership.Command{Note: &membership.Note{
		Topic: membership.TopicLeader, Warning: warning, Text: fmt.Sprintf(format, args...),
	}})
	if err != nil {
		m.log.Debug("cannot record the membership change in the event log", "error", err)
	}
}

// List returns all coordinators, and for each whether it is the leader, a voter and reachable.
func (m *memberService) List(ctx context.Context, _ *mppb.ListRequest) (*mppb.CoordinatorList, error) {
	if _, _, err := m.leaderState(); err != nil {
		return nil, err
	}
	out := &mppb.CoordinatorList{}
	reachable := m.reachablePeers(ctx)
	servers := m.servers()
	for _, p := range m.peers() {
		index := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == p.ID })
		out.Coordinators = append(out.Coordinators, &mppb.Coordinator{
			Id: p.ID, Address: p.Address, Leads: p.ID == m.cfg.ID, Votes: index >= 0 && servers[index].Suffrage == raft.Voter,
			Answers: reachable[p.ID],
		})
	}
	return out, nil
}

// Add adds a coordinator as a non-voter and returns the new list. The node becomes a voter through
// Join.
func (m *memberService) Add(ctx context.Context, req *mppb.Coordinator) (*mppb.CoordinatorList, error) {
	node, loop, err := m.leaderState()
	if err != nil {
		return nil, err
	}
	refuse := func(format string, args ...any) (*mppb.CoordinatorList, error) {
		return nil, status.Errorf(codes.FailedPrecondition, format, args...)
	}
	host, port, err := net.SplitHostPort(req.Address)
	validID := req.Id != "" && len(req.Id) <= 255 && !strings.ContainsAny(req.Id, "=,")
	hasPort := err == nil && port != "" && port != "0"
	if !validID || !hasPort || isWildcardHost(host) {
		return nil, status.Errorf(codes.InvalidArgument,
			"invalid peer %s=%s: expected ID=HOST:PORT with an address that other machines can reach", req.Id, req.Address)
	}
	peers := m.peers()
	for _, p := range peers {
		switch {
		case p == Peer{ID: req.Id, Address: req.Address}:
			return m.List(ctx, nil)
		case p.ID == req.Id:
			return refuse(
				"coordinator %s already exists at %s; to move it, restart the coordinators one at a time with its new address in --peers; a "+
					"coordinator on another machine needs a different ID", p.ID, p.Address)
		case p.Address == req.Address:
			return refuse("coordinator %s already exists at %s", p.ID, p.Address)
		}
	}
	if len(peers) >= maxCoordinators {
		return refuse("the cluster already has the maximum of %d coordinators; remove one first", len(peers))
	}
	if client.IsRemote(req.Address) && !client.IsRemote(m.address) {
		return refuse(
			"this coordinator advertises the loopback address %s; restart it with --listen and --advertise addresses that other machines can reach",
			m.address)
	}

	// Update the addresses in the log first, because the new node finds its peers there.
	for i, s := range m.servers() {
		if a := raft.ServerAddress(peers[i].Address); s.Address != a {
			if err := m.awaitChange(ctx, node.raft.AddNonvoter(s.ID, a, 0, 0)); err != nil { // for a voter, this changes only the address
				return nil, err
			}
		}
	}
	if err := m.awaitChange(ctx, node.raft.AddNonvoter(raft.ServerID(req.Id), raft.ServerAddress(req.Address), 0, 0)); err != nil {
		return nil, err
	}
	m.recordChange(ctx, loop, false, "coordinator %s at %s was added by %s", req.Id, req.Address, client.DescribeCaller(ctx))
	return m.List(ctx, nil)
}

// Remove removes a coordinator, unless that would lose the quorum or files, and returns the new list.
func (m *memberService) Remove(ctx context.Context, req *mppb.Coordinator) (*mppb.CoordinatorList, error) {
	node, loop, err := m.leaderState()
	if err != nil {
		return nil, err
	}
	all := m.servers()
	index := slices.IndexFunc(all, func(s raft.Server) bool { return string(s.ID) == req.Id })
	if index < 0 {
		return nil, status.Errorf(codes.NotFound, "unknown coordinator %s; the members are %s", req.Id, formatServerIDs(all))
	}

	voters := slices.DeleteFunc(slices.Clone(all), func(s raft.Server) bool { return s == all[index] || s.Suffrage != raft.Voter })
	reachable, err := m.awaitQuorum(ctx, req.Id, voters)
	if err != nil {
		return nil, err
	}

	if !req.Force {
		departure := runfiles.Departure{IsRunning: reachable[req.Id], Quorum: len(voters)/2 + 1}
		for _, p := range m.peers() {
			if p.ID == req.Id {
				departure.Leaving = p
			} else if reachable[p.ID] {
				departure.Staying = append(departure.Staying, p)
			}
		}
		if err := m.Files.CheckHandover(ctx, departure); err != nil {
			return nil, err
		}
	}

	if req.Id == m.cfg.ID { // transfer leadership; the client retries at the new leader
		if err := m.awaitChange(ctx, node.raft.LeadershipTransfer()); status.Code(err) == codes.FailedPrecondition { // a busy follower
			return nil, status.Error(codes.Aborted, status.Convert(err).Message())
		}
		return nil, m.notLeader()
	}
	if err := m.awaitChange(ctx, node.raft.RemoveServer(all[index].ID, 0, 0)); err != nil {
		return nil, err
	}
	m.recordChange(ctx, loop, false, "coordinator %s was removed by %s", req.Id, client.DescribeCaller(ctx))
	return m.List(ctx, nil)
}

// quorumWait is how long a removal waits for nodes that do not answer. A stalled disk delays a running node for seconds.
const quorumWait = 10 * time.Second

// awaitQuorum returns the reachable nodes once they include a majority of the voters that stay.
func (m *memberService) awaitQuorum(ctx context.Context, leaving string, voters []raft.Server) (map[string]bool, error) {
	wait := quorumWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/3) // so that the caller gets the reason
	}

	start := time.Now()
	for {
		m.conns.Reconnect(ctx)
		reachable := m.reachablePeers(ctx)
		count := 0
		for _, s := range voters {
			if reachable[string(s.ID)] {
				count++
			}
		}
		if count > len(voters)/2 {
			return reachable, nil
		}

		if time.Since(start) >= wait || ctx.Err() != nil {
			return nil, status.Errorf(codes.FailedPrecondition,
				"removing coordinator %s would lose quorum (%d of %d voters reachable); start the others first", leaving, count, len(voters))
		}
		ctxtime.Sleep(ctx, wait/20)
	}
}

// formatServerIDs returns the sorted IDs as a comma-separated list.
func formatServerIDs(all []raft.Server) string {
	var names []string
	for _, s := range all {
		names = append(names, string(s.ID))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
