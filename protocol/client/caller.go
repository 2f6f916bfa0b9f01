package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"mp/internal/localuser"
	"mp/protocol/trust"
)

// ServerCredentials returns gRPC credentials for a server whose listener may return TLS
// connections. They complete the handshake and record the authenticated peer for CallerFromContext.
// Plaintext connections pass through unchanged.
//
// identity is the server's own, or nil without TLS. A connection is closed when its peer appears in
// the identity's revocation list.
func ServerCredentials(identity *trust.Identity) credentials.TransportCredentials {
	if identity == nil {
		return serverCredentials{}
	}
	return serverCredentials{&identity.Revoked}
}

// serverCredentials implements credentials.TransportCredentials for ServerCredentials.
type serverCredentials struct{ revoked *trust.RevocationList }

// authInfo is the per-connection authentication state, available through peer.FromContext.
type authInfo struct {
	credentials.CommonAuthInfo
	trust.Principal
	conn      *trackedConn                   // nil without TLS
	findOwner func() (localuser.User, error) // of the peer's socket, which is slow and so done once; nil with TLS
}

// TLSAlert returns the first TLS alert on the connection, for example for a corrupted TLS record. It
// returns nil if there was none or the connection is plaintext. gRPC does not pass this error to
// stream handlers.
func (c authInfo) TLSAlert() error {
	if c.conn == nil {
		return nil
	}
	if err := c.conn.alert.Load(); err != nil {
		return *err
	}
	return nil
}

// trackedConn is a TLS connection that records its first alert and signals when it is closed.
type trackedConn struct {
	net.Conn
	alert     atomic.Pointer[error]
	closeOnce sync.Once
	closed    chan struct{}
}

func (c *trackedConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// revocationGracePeriod gives a revoked peer time to read the error before it is disconnected.
const revocationGracePeriod = time.Second

// closeOnRevocation closes the connection once p is revoked. It blocks until the connection is
// closed.
func (c *trackedConn) closeOnRevocation(p trust.Principal, revoked *trust.RevocationList) {
	for {
		changed := revoked.Changed()
		if revoked.Check(p, time.Now()) != nil {
			select {
			case <-time.After(revocationGracePeriod):
				c.Close()
			case <-c.closed:
			}
			return
		}
		select {
		case <-changed:
		case <-c.closed:
			return
		}
	}
}

func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.recordAlert(err)
	}
	return n, err
}

// recordAlert stores err if it is the first TLS alert.
func (c *trackedConn) recordAlert(err error) {
	// crypto/tls reports alerts with these two operation names.
	if alert, ok := errors.AsType[*net.OpError](err); ok && (alert.Op == "local error" || alert.Op == "remote error") {
		c.alert.CompareAndSwap(nil, &err)
	}
}

func (authInfo) AuthType() string { return "mp" }

// CallerFromContext returns the authenticated caller of an RPC, or the zero value without TLS.
func CallerFromContext(ctx context.Context) trust.Principal {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(authInfo); ok {
			return c.Principal
		}
	}
	return trust.Principal{}
}

// DescribeCaller returns a description of the caller of an RPC, for logs and events.
func DescribeCaller(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "somebody"
	}
	host, _, err := net.SplitHostPort(p.Addr.String())
	if err != nil {
		host = p.Addr.String()
	}
	if identity := CallerFromContext(ctx); identity.Role != "" {
		return identity.String() + " at " + host
	}
	if u, err := findLocalCaller(ctx); err == nil {
		return "user " + u.String() + " on this machine"
	}
	return "an unauthenticated client at " + host
}

// CheckLocalUser returns nil if the RPC came over a plaintext loopback connection from a process of the
// current user or root.
func CheckLocalUser(ctx context.Context) error { return localuser.CheckOwner(findLocalCaller(ctx)) }

func findLocalCaller(ctx context.Context) (localuser.User, error) {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(authInfo); ok && c.findOwner != nil {
			return c.findOwner()
		}
	}
	return 0, localuser.ErrUnknown
}

// ServerHandshake blocks until the TLS handshake, if any, completes. The gRPC server has already
// set the connection's deadline.
func (s serverCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	var c authInfo
	for inner := conn; ; {
		if tlsConn, ok := inner.(*tls.Conn); ok {
			if err := tlsConn.HandshakeContext(context.Background()); err != nil {
				return nil, nil, err
			}
			c.SecurityLevel = credentials.PrivacyAndIntegrity
			var err error
			c.Principal, err = trust.PeerPrincipal(tlsConn.ConnectionState())
			c.conn = &trackedConn{Conn: conn, closed: make(chan struct{})}
			if s.revoked != nil {
				go c.conn.closeOnRevocation(c.Principal, s.revoked)
			}
			return c.conn, c, err
		}
		wrapped, ok := inner.(interface{ NetConn() net.Conn })
		if !ok {
			c.findOwner = sync.OnceValues(func() (localuser.User, error) { return localuser.PeerOwner(conn.LocalAddr(), conn.RemoteAddr()) })
			return conn, c, nil
		}
		inner = wrapped.NetConn()
	}
}

// ClientHandshake always fails, because these credentials are for servers only.
func (serverCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("server credentials cannot be used by a client")
}

func (serverCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "mp"}
}
func (s serverCredentials) Clone() credentials.TransportCredentials { return s }
func (serverCredentials) OverrideServerName(string) error           { return nil }
