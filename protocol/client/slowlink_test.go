package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"mp/internal/ctxtime"
	"mp/protocol/mppb"
)

// slowCoordinator needs a minute for Status, and the given times for other steps. It runs on a simulated clock.
type slowCoordinator struct {
	handshake, firstFrame, healthCheck time.Duration
	calls                              atomic.Int32
}

// delayedListener postpones the first write on each connection.
type delayedListener struct {
	net.Listener
	delay time.Duration
}

func (l delayedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &delayedConn{conn, l.delay}, err
}

type delayedConn struct {
	net.Conn
	delay time.Duration
}

func (c *delayedConn) Write(p []byte) (int, error) {
	time.Sleep(c.delay)
	c.delay = 0
	return c.Conn.Write(p)
}

func (s *slowCoordinator) connect(t *testing.T) *Client {
	n := &fakeCoordinator{
		status: func(ctx context.Context) (*mppb.ClusterStatus, error) {
			s.calls.Add(1)
			return &mppb.ClusterStatus{}, ctxtime.Sleep(ctx, time.Minute)
		},
		session: func(stream mppb.Control_SessionServer) error {
			return stream.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Welcome{Welcome: &mppb.Welcome{FailAfterMs: 20_000}}})
		},
	}
	server := grpc.NewServer(NoKeepalive(), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := ctxtime.Sleep(stream.Context(), s.healthCheck); err != nil {
			return status.Error(codes.DeadlineExceeded, err.Error())
		}
		return status.Error(codes.Unimplemented, "any response passes a health check")
	}))
	mppb.RegisterClusterServer(server, n)
	mppb.RegisterControlServer(server, n)
	l := bufconn.Listen(1 << 20)
	go server.Serve(delayedListener{l, s.firstFrame})
	t.Cleanup(server.Stop)
	c, err := NewClient(ClientConfig{Addresses: []string{"slow:1"}, Dial: func(ctx context.Context, _ string) (net.Conn, error) {
		if err := ctxtime.Sleep(ctx, s.handshake); err != nil {
			return nil, err
		}
		return l.DialContext(ctx)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestCallsSucceedOnSlowLinks(t *testing.T) {
	for name, s := range map[string]*slowCoordinator{
		"TLS handshake": {handshake: 3 * time.Second},
		"first frame":   {firstFrame: 3 * time.Second},
		"health check":  {healthCheck: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if _, err := getStatus(timeoutContext(t, testTimeout), s.connect(t)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestHealthChecksUseTheLeadersFailAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &slowCoordinator{healthCheck: 15 * time.Second}
		c, ctx := s.connect(t), timeoutContext(t, testTimeout)
		err := c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			stream, err := mppb.NewControlClient(conn).Session(ctx)
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := getStatus(ctx, c); err != nil || s.calls.Load() != 1 {
			t.Errorf("%d attempts, error %v; want one, on the session's connection", s.calls.Load(), err)
		}
	})
}
