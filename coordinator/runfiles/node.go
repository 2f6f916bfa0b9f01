package runfiles

import (
	"context"
	"slices"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Node is the member of a cluster for which a Service keeps files. Its methods may be called from any goroutine.
type Node interface {
	// ReadState calls fn with the replicated state. fn must not retain or modify it, block, or call the Node.
	ReadState(fn func(*membership.State))
	// NextChange returns a channel that is closed at the next change of the state.
	NextChange() <-chan struct{}
	// BetweenEntries calls fn while no log entry is being applied, and so after any pending Service.ArchiveJob.
	BetweenEntries(fn func())
	// Propose blocks until a command is applied. It fails on a follower. After an error, the command may or may
	// not be applied.
	Propose(context.Context, membership.Command) (membership.Result, error)
	// Peers returns all coordinators, including this one. The caller must not modify the slice.
	Peers() []rpc.Peer
	// Status does not block.
	Status() NodeStatus
}

// NodeStatus is a node's role, and how current its state is.
type NodeStatus struct {
	IsLeader bool
	Leader   rpc.Peer // zero if none is known
	IsBehind bool     // the state may lack committed entries; never on the leader
	// ReplayIndex is the last log index at startup. Below it, the state is older than the disk. It is the
	// maximum value while the node applies no entries.
	ReplayIndex uint64
}

// otherPeers returns all nodes except this one.
func (svc *Service) otherPeers() []rpc.Peer {
	return slices.DeleteFunc(slices.Clone(svc.node.Peers()), func(p rpc.Peer) bool { return p.ID == svc.cfg.ID })
}

// notLeader returns the error that redirects a client to the leader.
func (svc *Service) notLeader() error {
	leader := svc.node.Status().Leader
	return client.NotLeader(&mppb.Leader{Id: leader.ID, Address: leader.Address})
}

// commit proposes a command, and returns its failure or rejection as a gRPC status.
func (svc *Service) commit(ctx context.Context, command membership.Command) error {
	result, err := svc.node.Propose(ctx, command)
	return rpc.ProposalError(result, err, svc.notLeader)
}

// isReplaying reports whether the raft log is being reapplied at startup, when the state is older than the disk.
func (svc *Service) isReplaying() (replaying bool) {
	node := svc.node.Status()
	svc.node.ReadState(func(s *membership.State) { replaying = s.Index < node.ReplayIndex })
	// A leader has applied all entries. Its state's index may still be lower, because that counts only commands.
	return replaying && !node.IsLeader
}
