package coordinator

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// Probe relays a request through a worker's session. Clients therefore need no route to the workers, and cannot make one connect
// to anything but another worker.
func (c *cluster) Probe(ctx context.Context, req *mppb.ProbeRequest) (*mppb.ProbeReply, error) {
	r := c.leading.Load()
	if r == nil {
		return nil, c.notLeader()
	}
	var s *session
	err := r.ask(ctx, func() {
		if peer := r.sessions[req.Peer]; peer != nil {
			s, req.Address = r.sessions[req.Worker], peer.hello.Address
		} else if req.Peer == 0 {
			s = r.sessions[req.Worker]
		}
		r.probes++
		req.Id = r.probes
	})
	if err != nil {
		return nil, c.grpcError(membership.Result{}, err)
	}
	if s == nil {
		return nil, status.Error(codes.NotFound, "the worker has left the cluster")
	}
	replies := make(chan *mppb.ProbeReply, 1)
	s.probes.Store(req.Id, replies)
	defer s.probes.Delete(req.Id)
	s.send(&mppb.ToWorker{Message: &mppb.ToWorker_Probe{Probe: req}})
	select {
	case reply := <-replies:
		return reply, nil
	case <-r.ended:
		return nil, c.notLeader()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}
