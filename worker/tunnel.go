package worker

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc"

	"mp/protocol/client"
	"mp/protocol/trust"
)

// tunnel leads to the NATS server of the coordinator that welcomed this worker last. It outlives the session, for the last events.
type tunnel struct {
	dial  trust.Dialer
	close context.CancelFunc
}

// moveTunnel makes metrics follow a new session, without waiting for a timeout of the previous leader.
func (s *session) moveTunnel(ctx context.Context, conn grpc.ClientConnInterface) {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	if old := s.tunnel.Swap(&tunnel{client.Tunnel(life, conn), cancel}); old != nil {
		old.close()
	}
}

// DialNATS connects to the leader's embedded NATS server through the leader's port. It is safe for concurrent use.
func (w *Worker) DialNATS(ctx context.Context, address string) (net.Conn, error) {
	t := w.session.tunnel.Load()
	if t == nil {
		return nil, errors.New("the worker has not registered with a coordinator yet")
	}
	return t.dial(ctx, address)
}
