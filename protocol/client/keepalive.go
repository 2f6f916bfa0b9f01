package client

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
)

// gRPC's keepalive is not used. It compares wall-clock times on both sides, so setting a host's
// clock back drops all of its connections, even busy ones. Three mechanisms replace it:
//   - TCP keepalive detects dead hosts (Listen).
//   - Clients send health checks during long calls (startHealthChecks).
//   - Servers time out stalled streams (StreamTimeout).

// NoKeepalive returns a server option that disables gRPC's keepalive.
func NoKeepalive() grpc.ServerOption {
	const never = 1<<63 - 1
	return grpc.KeepaliveParams(keepalive.ServerParameters{Time: never})
}

// Listen returns a TCP listener with keepalive. Its connections fail when the peer has been
// unresponsive for about three intervals. The interval is at least one second.
func Listen(address string, interval time.Duration) (net.Listener, error) {
	interval = max(interval, time.Second)
	config := net.ListenConfig{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: interval, Interval: interval, Count: 2},
		Control:         userTimeoutControl(3 * interval),
	}
	return config.Listen(context.Background(), "tcp", address)
}

// adaptiveTimeout is a timeout that can grow, so that retries on a slow link or machine succeed.
// It is safe for concurrent use.
type adaptiveTimeout struct {
	initial time.Duration // also the minimum
	current atomic.Int64  // nanoseconds
}

func (t *adaptiveTimeout) get() time.Duration { return max(t.initial, time.Duration(t.current.Load())) }

func (t *adaptiveTimeout) set(d time.Duration) { t.current.Store(int64(d)) }

func (t *adaptiveTimeout) limit() time.Duration { return 8 * t.initial }

func (t *adaptiveTimeout) double() {
	if d := t.get(); d < t.limit() {
		t.set(min(2*d, t.limit()))
	}
}

// afterFuncWithGrace runs f after d plus a grace period of d/4, using two consecutive timeouts.
// When a suspended process resumes, the first has expired, and the second gives it time to read
// pending data.
func afterFuncWithGrace(d time.Duration, f func()) *time.Timer {
	var timer *time.Timer
	var inGracePeriod atomic.Bool
	set := make(chan struct{}) // closed once timer is assigned; the callback may start earlier
	timer = time.AfterFunc(d, func() {
		<-set
		if inGracePeriod.Swap(true) {
			f()
			return
		}
		timer.Reset(d / 4)
	})
	close(set)
	return timer
}

// StreamTimeout returns an interceptor that fails a stream with DEADLINE_EXCEEDED when one send or
// receive blocks for longer than d. This keeps a suspended client from holding server resources
// indefinitely. The exempt methods have no timeout.
func StreamTimeout(d time.Duration, exempt ...string) grpc.StreamServerInterceptor {
	return func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if !slices.Contains(exempt, info.FullMethod) {
			stream = &timeoutStream{stream, d}
		}
		return handler(srv, stream)
	}
}

// timeoutStream is a server stream with a timeout on each message.
type timeoutStream struct {
	grpc.ServerStream
	timeout time.Duration
}

func (s *timeoutStream) RecvMsg(m any) error {
	return s.runWithTimeout("no data received from the client", func() error { return s.ServerStream.RecvMsg(m) })
}

func (s *timeoutStream) SendMsg(m any) error {
	return s.runWithTimeout("the client read no data", func() error { return s.ServerStream.SendMsg(m) })
}

// runWithTimeout returns f's result or a timeout error. After a timeout the handler returns, which
// closes the stream and unblocks f.
func (s *timeoutStream) runWithTimeout(what string, f func() error) error {
	done, timedOut := make(chan error, 1), make(chan struct{})
	go func() { done <- f() }()
	timer := afterFuncWithGrace(s.timeout, func() { close(timedOut) })
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timedOut:
		return status.Errorf(codes.DeadlineExceeded, "stream timeout: %s for %s", what, s.timeout)
	}
}

// startHealthChecks sends the coordinator a health check every probeInterval while a long call on c,
// the connection to it, is in progress. If a check times out, the connection is closed and all of its
// calls fail with UNAVAILABLE. The caller must call stop when the call finishes.
func (c *clientConn) startHealthChecks(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // keeps the call's metadata
	interval := c.probeInterval.get()
	timer := time.AfterFunc(interval, func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for ctx.Err() == nil {
			probeCtx, cancelProbe := context.WithTimeout(ctx, interval*3/2)
			_, err := healthpb.NewHealthClient(c.ClientConn).Check(probeCtx, &healthpb.HealthCheckRequest{})
			cancelProbe()
			if ctx.Err() == nil && status.Code(err) == codes.DeadlineExceeded { // any other status shows that the server is alive
				c.closeUnresponsive(fmt.Sprintf("heartbeat timeout: no response for %s", interval*5/2))
			}
			select {
			case <-ctx.Done():
			case <-ticker.C:
			}
		}
	})
	return func() {
		cancel()
		timer.Stop()
	}
}

// closeUnresponsive closes the current transport connection, if any, after a failed health check.
// It records the reason, and doubles the timeout of later checks.
func (c *clientConn) closeUnresponsive(reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		c.probeInterval.double() // on a slow link, the check waits behind the call's own data
		c.conn.Close()
		c.conn, c.dialErr = nil, reason
	}
}

// unaryInterceptor runs health checks during unary calls.
func (c *clientConn) unaryInterceptor(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if method != healthpb.Health_Check_FullMethodName {
		defer c.startHealthChecks(ctx)()
	}
	return invoker(c.withVersion(ctx, method), method, req, reply, cc, opts...)
}

// streamInterceptor runs health checks during streams. It skips sessions, which have their own
// heartbeats, and tunnels to a coordinator's NATS server, in which NATS sends its own.
func (c *clientConn) streamInterceptor(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx = c.withVersion(ctx, method)
	if method == mppb.Control_Session_FullMethodName || method == mppb.Cluster_Tunnel_FullMethodName {
		return streamer(ctx, desc, cc, method, opts...)
	}
	stop := c.startHealthChecks(ctx)
	s, err := streamer(ctx, desc, cc, method, append(opts, grpc.OnFinish(func(error) { stop() }))...)
	if err != nil {
		stop()
	}
	return s, err
}
