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

	"mp/protocol/localuser"
	"mp/protocol/trust"
)

// ServerCredentials are the credentials of a server whose listener may speak TLS: they finish the handshake and keep whom it showed, for
// CallerOf. Connections without TLS are as good as they are without credentials. Of who is this server, which is nil without TLS, they
// hear who is shut out, and close those connections.
func ServerCredentials(who *trust.Identity) credentials.TransportCredentials {
	if who == nil {
		return shown{}
	}
	return shown{&who.Revoked}
}

type shown struct{ revoked *trust.Revoked }

// caller is what a call's context knows of its connection.
type caller struct {
	credentials.CommonAuthInfo
	trust.Party
	conn  *heard       // nil without TLS
	local func() error // see LocalUser; nil with TLS
}

// Broke is what TLS found wrong with a connection, such as a record that changed on its way; nil: nothing, or there is no TLS.
// gRPC does not tell the handler of a stream.
func (c caller) Broke() error {
	if c.conn == nil {
		return nil
	}
	if err := c.conn.wrong.Load(); err != nil {
		return *err
	}
	return nil
}

// heard is a connection that keeps what TLS found wrong with it.
type heard struct {
	net.Conn
	wrong  atomic.Pointer[error]
	once   sync.Once
	closed chan struct{}
}

func (h *heard) Close() error {
	h.once.Do(func() { close(h.closed) })
	return h.Conn.Close()
}

// leaveAfter is how long somebody who is shut out may listen to the reason.
const leaveAfter = time.Second

// watch closes the connection when its other side is shut out.
func (h *heard) watch(p trust.Party, revoked *trust.Revoked) {
	for {
		changed := revoked.Changed()
		if revoked.Check(p, time.Now()) != nil {
			select {
			case <-time.After(leaveAfter):
				h.Close()
			case <-h.closed:
			}
			return
		}
		select {
		case <-changed:
		case <-h.closed:
			return
		}
	}
}

func (h *heard) Read(b []byte) (int, error) {
	n, err := h.Conn.Read(b)
	if err != nil {
		h.keep(err)
	}
	return n, err
}

func (h *heard) keep(err error) {
	if alert, ok := errors.AsType[*net.OpError](err); ok && (alert.Op == "local error" || alert.Op == "remote error") { // crypto/tls calls its alerts so
		h.wrong.CompareAndSwap(nil, &err)
	}
}

func (caller) AuthType() string { return "mp" }

// CallerOf is who makes a call; nobody's zero without TLS.
func CallerOf(ctx context.Context) trust.Party {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(caller); ok {
			return c.Party
		}
	}
	return trust.Party{}
}

// Who says who makes a call, for people.
func Who(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "somebody"
	}
	host, _, err := net.SplitHostPort(p.Addr.String())
	if err != nil {
		host = p.Addr.String()
	}
	if who := CallerOf(ctx); who.Role != "" {
		return who.String() + " at " + host
	}
	if tcp, ok := p.Addr.(*net.TCPAddr); ok && p.LocalAddr != nil {
		if u, err := localuser.Of(p.LocalAddr, tcp); err == nil {
			return "user " + u.String() + " on this machine"
		}
	}
	return "an unauthenticated client at " + host
}

// LocalUser returns nil if a call without TLS comes from this machine, from a process of this process's user or of root.
func LocalUser(ctx context.Context) error {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(caller); ok && c.local != nil {
			return c.local()
		}
	}
	return localuser.ErrUnknown
}

// ServerHandshake blocks until the handshake is over; the server has set the connection's deadline.
func (s shown) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	var c caller
	for inner := conn; ; {
		if secure, ok := inner.(*tls.Conn); ok {
			if err := secure.HandshakeContext(context.Background()); err != nil {
				return nil, nil, err
			}
			c.SecurityLevel = credentials.PrivacyAndIntegrity
			var err error
			c.Party, err = trust.PeerOf(secure.ConnectionState())
			c.conn = &heard{Conn: conn, closed: make(chan struct{})}
			if s.revoked != nil {
				go c.conn.watch(c.Party, s.revoked)
			}
			return c.conn, c, err
		}
		wrapped, ok := inner.(interface{ NetConn() net.Conn })
		if !ok {
			c.local = sync.OnceValue(func() error { return localuser.Check(conn) })
			return conn, c, nil
		}
		inner = wrapped.NetConn()
	}
}

// ClientHandshake is for nobody: these are a server's credentials.
func (shown) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("server credentials cannot be used by a client")
}

func (shown) Info() credentials.ProtocolInfo            { return credentials.ProtocolInfo{SecurityProtocol: "mp"} }
func (s shown) Clone() credentials.TransportCredentials { return s }
func (shown) OverrideServerName(string) error           { return nil }
