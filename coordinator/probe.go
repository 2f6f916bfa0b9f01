package coordinator

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/protocol/mppb"
)

// Probe asks the worker req.Worker to measure its link to the worker req.Peer or, if that is 0, its
// own speed. The request is relayed through the worker's session with the leader, so clients need
// no route to the workers, and cannot make one connect to anything but another worker.
func (c *clusterService) Probe(ctx context.Context, req *mppb.ProbeRequest) (*mppb.ProbeReply, error) {
	loop := c.leading.Load() // the leader's event loop, which owns the sessions; nil on other nodes
	if loop == nil {
		return nil, c.notLeader()
	}
	var s *session
	err := loop.call(ctx, func() {
		if peer := loop.sessions[req.Peer]; peer != nil {
			s = loop.sessions[req.Worker]
			req.Address = peer.hello.Address
		} else if req.Peer == 0 {
			s = loop.sessions[req.Worker]
		}
		loop.probes++ // a counter for request IDs
		req.Id = loop.probes
	})
	if err != nil {
		return nil, rpc.ProposalError(membership.Result{}, err, c.notLeader)
	}
	if s == nil {
		return nil, status.Error(codes.NotFound, "the worker has left the cluster")
	}
	replies := make(chan *mppb.ProbeReply, 1)
	s.probes.Store(req.Id, replies) // the session delivers the worker's reply to this channel
	defer s.probes.Delete(req.Id)
	s.send(&mppb.ToWorker{Message: &mppb.ToWorker_Probe{Probe: req}})
	select {
	case reply := <-replies:
		return reply, nil
	case <-loop.ended:
		return nil, c.notLeader()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}
