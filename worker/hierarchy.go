package worker

import (
	"context"
	"errors"

	"mp/allreduce"
	"mp/ops"
)

// This file has the gRPC connections that accompany NCCL: those of the vote, and the rings between
// machines in a hierarchical all-reduce.

// connectSubrings forms them, and returns the voter.
func (n *ncclGroup) connectSubrings(ctx context.Context) (allreduce.Voter, error) {
	group, ok := n.v.group.Group.(allreduce.Splitter)
	if !ok {
		return nil, errors.New("the group cannot form subrings")
	}
	ctx, cancel := context.WithTimeout(ctx, ops.NCCLInitTimeout)
	defer cancel()
	if h := n.hierarchy; h != nil {
		if err := h.Connect(ctx, group); err != nil {
			return nil, err
		}
		for _, lane := range h.Lanes {
			for i, ring := range lane.Rings {
				lane.Rings[i] = meteredLane{ring, n}
			}
		}
	}
	return group.FormVoter(ctx)
}

// sumHierarchically is ops.Communicator.Sum for a communicator that has only this machine's members.
func (n *ncclGroup) sumHierarchically(ctx context.Context, s ops.CollectiveSum) (finite bool, err error) {
	machine, err := n.comm.NewMachineSum(s, n.hierarchy.BucketBlocks, n.hierarchy.PartBlocks)
	if err != nil {
		return false, err
	}
	defer machine.Free()
	if err := n.hierarchy.Sum(ctx, machine, s.Format); err != nil {
		return false, err
	}
	return machine.Finish()
}

// meteredLane is a ring between machines whose sums count as all-reduce time and as progress.
type meteredLane struct {
	allreduce.Streamer
	nccl *ncclGroup
}

func (l meteredLane) SumStream(ctx context.Context, n int, s allreduce.Stream) error {
	defer l.nccl.v.group.beginOp()()
	// Buckets share the link, so a complete one may take several times as long as it would alone.
	store := s.Store
	s.Store = func(q []int32, offset int) {
		store(q, offset)
		l.nccl.advanced.Store(true)
	}
	return l.Streamer.SumStream(ctx, n, s)
}
