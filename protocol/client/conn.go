package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"mp/internal/localuser"
	"mp/internal/shell"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// clientConn is a gRPC connection to one address. It records the cause of the last failure for
// error messages.
type clientConn struct {
	*grpc.ClientConn
	version        string          // ClientConfig.Version
	probeInterval  adaptiveTimeout // how long a call may run before health checks start
	connectTimeout adaptiveTimeout // until the server's first frame

	mu         sync.Mutex
	conn       net.Conn // most recent transport connection
	dialErr    string   // why the last connection attempt failed; empty on success
	foreignErr string   // why the server is not a coordinator of this cluster; empty if it may be
	responded  bool     // an HTTP/2 server has responded at least once
}

// newClientConn creates a connection to address. It dials on first use.
func newClientConn(cfg ClientConfig, address string) (*clientConn, error) {
	c := &clientConn{
		version:        cfg.Version,
		probeInterval:  adaptiveTimeout{initial: cfg.FailAfter},
		connectTimeout: adaptiveTimeout{initial: max(cfg.FailAfter, time.Second)},
	}
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // cfg.Dial handles TLS
		grpc.WithContextDialer(func(ctx context.Context, a string) (net.Conn, error) {
			return c.dial(ctx, cfg.Dial, a)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: minBackoff, Multiplier: 1.5, MaxDelay: maxBackoff},
			MinConnectTimeout: c.connectTimeout.limit(), // dial sets the actual deadline
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes), grpc.MaxCallSendMsgSize(mppb.MaxMessageBytes)),
		grpc.WithInitialWindowSize(mppb.WindowBytes), grpc.WithInitialConnWindowSize(mppb.WindowBytes),
		grpc.WithChainUnaryInterceptor(c.unaryInterceptor),
		grpc.WithChainStreamInterceptor(c.sessionTimeoutInterceptor(cfg.FailAfter), c.streamInterceptor),
		grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		return nil, err
	}
	c.ClientConn = conn
	return c, nil
}

// dial opens a transport connection, with a read deadline that the server's first frame clears.
func (c *clientConn) dial(ctx context.Context, dial trust.Dialer, address string) (net.Conn, error) {
	deadline := time.Now().Add(c.connectTimeout.get())
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err := dial(ctx, address)
	if err != nil {
		c.recordDialError(err)
		c.extendAfterSlowHandshake(err)
		return nil, err
	}
	conn.SetReadDeadline(deadline)
	c.mu.Lock()
	c.conn = conn
	c.mu.Unlock()
	return &sniffingConn{Conn: conn, owner: c}, nil
}

// extendAfterSlowHandshake gives the next connection more time if err is a timeout after TCP had connected.
// An unreachable host keeps the short timeout, so that its return is noticed quickly.
func (c *clientConn) extendAfterSlowHandshake(err error) {
	op, ok := errors.AsType[*net.OpError](err)
	isUnreachable := ok && op.Op == "dial"
	netErr, ok := errors.AsType[net.Error](err)
	timedOut := ok && netErr.Timeout()
	if timedOut && !isUnreachable {
		c.connectTimeout.double()
	}
}

// resetBackoff reconnects immediately if gRPC is waiting between connection attempts.
func (c *clientConn) resetBackoff() {
	if s := c.GetState(); s == connectivity.TransientFailure {
		c.ResetConnectBackoff()
	}
}

// recordDialError stores a short description of a failed connection attempt, unless it was cancelled.
// It also sets foreignErr if the server belongs to another cluster or user.
func (c *clientConn) recordDialError(err error) {
	text := err.Error()
	var errno syscall.Errno
	var dnsErr *net.DNSError
	switch {
	case errors.As(err, &errno):
		text = errno.Error()
	case errors.As(err, &dnsErr):
		text = "unknown host " + dnsErr.Name
	case errors.Is(err, context.DeadlineExceeded):
		text = "connection timeout"
	case errors.Is(err, context.Canceled):
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dialErr = text
	if errors.Is(err, trust.ErrOtherCluster) {
		c.foreignErr = "it belongs to another cluster, or the cluster secret was changed; restart with a new token from `mp token`"
	}
	if other, ok := errors.AsType[*localuser.OtherUserError](err); ok {
		c.foreignErr = other.Error() + ": start your own coordinator on another port " +
			"(mp coordinator --listen 127.0.0.1:PORT) and select it with --coordinator, " +
			"or pass that user's token with --token"
		if localuser.Current() == 0 { // any user could have taken the port, so root must not send its data there unasked
			c.foreignErr = fmt.Sprintf("%v: if that is intended, run this command as that user, with sudo -u %s", other, shell.Quote(other.User.String()))
		}
	}
}

func (c *clientConn) lastDialError() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dialErr
}

// foreignReason returns why the server is not a coordinator of this cluster, or "" if it may be
// one.
func (c *clientConn) foreignReason() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.foreignErr
}

func (c *clientConn) hasResponded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.responded
}

// sniffingConn inspects the first bytes from the server to detect other protocols. An HTTP/2 server
// starts with a SETTINGS frame.
type sniffingConn struct {
	net.Conn
	owner  *clientConn
	prefix []byte // first bytes received; accessed only by Read
	done   bool
}

// frameHeaderSize is the size of an HTTP/2 frame header in bytes.
const frameHeaderSize = 9

// Read reads from the connection and records in the owner what the first bytes, or their absence,
// reveal about the server.
func (f *sniffingConn) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	if f.done {
		return n, err
	}
	f.prefix = append(f.prefix, p[:min(n, 4*frameHeaderSize-len(f.prefix))]...)
	const frameTypeOffset, settingsFrame = 3, 4
	o := f.owner
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case len(f.prefix) > frameTypeOffset && (f.prefix[frameTypeOffset] != settingsFrame || f.prefix[0] != 0):
		f.done, o.foreignErr = true, describeProtocol(f.prefix)
	case len(f.prefix) >= frameHeaderSize:
		f.done, o.foreignErr, o.dialErr, o.responded = true, "", "", true
		f.SetReadDeadline(time.Time{})
		o.connectTimeout.set(o.connectTimeout.initial)
	case err != nil && len(f.prefix) == 0 && strings.HasPrefix(err.Error(), "remote error: tls:"):
		o.dialErr = "it rejected this process's certificate (" + err.Error() + "); see the coordinator's log"
		if secure, ok := f.Conn.(*tls.Conn); ok {
			if clocks := trust.DescribeClockSkew(secure.ConnectionState(), time.Now()); clocks != "" {
				o.dialErr = "it rejected this process's certificate: " + clocks
			}
		}
	case err != nil && len(f.prefix) == 0:
		o.dialErr = "it accepts connections but does not respond"
		o.extendAfterSlowHandshake(err)
	}
	return n, err
}

// describeProtocol identifies a server's protocol from the first bytes that it sent.
func describeProtocol(prefix []byte) string {
	switch {
	case bytes.HasPrefix(prefix, []byte("HTTP/1")):
		return "it is an HTTP server"
	case prefix[0] == 0x15 && prefix[1] == 3:
		return "it requires TLS; pass a join token or the cluster secret with --token, or use --tls on"
	case bytes.HasPrefix(prefix, []byte("INFO {")):
		return "it is a NATS server"
	}
	return fmt.Sprintf("unexpected response %q", prefix)
}

// sessionTimeoutInterceptor makes Recv on a Session stream (a worker's stream to the leader) fail
// with UNAVAILABLE when the coordinator's heartbeats stop. It also filters the heartbeats out of
// the stream.
func (c *clientConn) sessionTimeoutInterceptor(timeout time.Duration) grpc.StreamClientInterceptor {
	return func(
		ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method != mppb.Control_Session_FullMethodName {
			return streamer(ctx, desc, cc, method, opts...)
		}
		ctx, cancel := context.WithCancel(ctx)
		s, err := streamer(ctx, desc, cc, method, opts...)
		if err != nil {
			cancel()
			return nil, err
		}
		session := &sessionStream{ClientStream: s, owner: c, cancel: cancel}
		session.timeout.Store(int64(3 * timeout)) // The leader may still be writing its raft log when a worker sends Hello.
		return session, nil
	}
}

// sessionStream is a Session stream with a heartbeat timeout.
type sessionStream struct {
	grpc.ClientStream
	owner   *clientConn
	cancel  context.CancelFunc
	timeout atomic.Int64 // nanoseconds
}

// RecvMsg returns the next message that is not a heartbeat, and adopts the timeout of a Welcome
// message. It must not be called concurrently.
func (session *sessionStream) RecvMsg(m any) error {
	for {
		timeout := time.Duration(session.timeout.Load())
		var timedOut atomic.Bool
		timer := afterFuncWithGrace(timeout, func() {
			timedOut.Store(true)
			session.cancel()
		})
		err := session.ClientStream.RecvMsg(m)
		timer.Stop()
		if err != nil {
			session.cancel()
			if timedOut.Load() {
				return status.Errorf(codes.Unavailable, "heartbeat timeout: no response from the coordinator for %s",
					timeout.Round(time.Millisecond))
			}
			return err
		}
		message, ok := m.(*mppb.ToWorker)
		if !ok {
			return nil
		}
		switch {
		case message.GetMessage() == nil: // an empty message is a heartbeat
			continue
		case message.GetWelcome().GetFailAfterMs() > 0:
			failAfter := time.Duration(message.GetWelcome().FailAfterMs) * time.Millisecond
			session.timeout.Store(int64(failAfter))
			session.owner.probeInterval.set(failAfter) // a failed health check also closes the session
		}
		return nil
	}
}

// Connect returns a connection to one specific coordinator, without following leader redirects. It
// dials on first use.
func Connect(cfg ClientConfig, address string) (*grpc.ClientConn, error) {
	cfg.Addresses = []string{address}
	c, err := NewClient(cfg)
	if err != nil {
		return nil, err
	}
	conn, err := newClientConn(c.cfg, address)
	if err != nil {
		return nil, err
	}
	return conn.ClientConn, nil
}
