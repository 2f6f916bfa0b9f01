package worker

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc"

	"mp/protocol/client"
	"mp/protocol/trust"
)

// tunnel connects to the NATS server of the coordinator that last admitted this worker. It outlives
// the session (the stream to the leader), so that the final events can be delivered.
type tunnel struct {
	dial  trust.Dialer
	close context.CancelFunc
}

// moveTunnel routes metrics through a new session's connection, without waiting for the previous
// one to time out.
func (s *session) moveTunnel(ctx context.Context, conn grpc.ClientConnInterface) {
	tunnelCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	if old := s.tunnel.Swap(&tunnel{client.Tunnel(tunnelCtx, conn), cancel}); old != nil {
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
