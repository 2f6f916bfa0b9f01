package coordinator

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"mp/coordinator/membership"
	"mp/internal/localuser"
	"mp/protocol/client"
	"mp/protocol/trust"
)

// One port serves all protocols. The first bytes of a connection select one: gRPC starts with the
// HTTP/2 preface, and raft with the handshake below. With Config.Trust both run inside TLS, and a
// connection may instead exchange a join token (an expiring secret that grants a role) for a
// certificate; see tls.go.
//
// The raft handshake is raftMagic, the byte handshakeFormat, the SHA-256 of a fixed prefix and the
// cluster's shared token (Config.Token), the ID of the node being called, and the caller's version of mp.
// Each of the last two follows its one-byte length. The response is a one-byte handshakeResult.
const (
	http2Preface    = "PRI * HTTP/2.0"
	raftMagic       = "mp-raft\n"
	handshakeFormat = 2 // format 1 has no version
)

// handshakeResult is the response to a raft handshake. Its err method explains each value.
type handshakeResult byte

const (
	accepted handshakeResult = iota
	wrongVersion
	wrongToken
	wrongNode
	wrongRole
	wrongUser

	peerUsesTLS = handshakeResult(tlsAlert) // the peer expects TLS and responded with an alert
)

func (v handshakeResult) err() error {
	switch v {
	case accepted:
		return nil
	case wrongVersion:
		return errors.New("version mismatch; run the same version of mp on all coordinators")
	case wrongToken:
		return errors.New("token mismatch; give all coordinators the same --token")
	case wrongNode:
		return errors.New("coordinator ID mismatch; give all coordinators the same --peers and each a unique --id")
	case wrongRole:
		return errors.New("the peer requires a coordinator certificate")
	case wrongUser:
		return errors.New("the peer belongs to another user; give all coordinators the same --token")
	case peerUsesTLS:
		return errors.New("the peer uses TLS and this coordinator does not; give all coordinators the same --tls and --token")
	}
	return errors.New("the peer is not an mp coordinator")
}

// badRequest is the header of an HTTP response that a browser can display.
const badRequest = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"

// mux splits the connections of one listener between gRPC and raft.
type mux struct {
	listener         net.Listener
	id               string            // this node's ID
	version          string            // of mp
	token            [sha256.Size]byte // see hashToken
	handshakeTimeout time.Duration     // for the first bytes
	log              *slog.Logger
	rejections       *rejectionLog // rate-limits the logging of rejected connections
	tlsConfig        *tls.Config   // nil: plain TCP
	signer           *trust.Signer // nil disables the exchange of join tokens
	local            bool          // raft peers must run on this machine, as this user or root; see Config.LocalUser
	pending          chan struct{} // semaphore; see maxPendingConns

	grpc, raft *muxListener
}

// maxPendingConns limits the connections that are accepted but not yet dispatched. Others wait in
// the kernel's backlog. Each is pending for at most the handshake timeout, typically a second or
// two.
const maxPendingConns = 512

func newMux(l net.Listener, cfg Config) *mux {
	m := &mux{
		listener: l, id: cfg.ID, version: cfg.Version, token: hashToken(cfg.Token), handshakeTimeout: max(cfg.FailAfter, time.Second),
		log: cfg.logger(), rejections: newRejectionLog(cfg.logger()), signer: cfg.Signer, local: cfg.LocalUser && cfg.Token == "",
		pending: make(chan struct{}, maxPendingConns), grpc: newMuxListener(l.Addr()), raft: newMuxListener(l.Addr()),
	}
	switch {
	case cfg.Signer != nil:
		m.tlsConfig = cfg.Trust.ServerConfigWithJoin(trust.Roles()...) // authorizeCall checks the role for each call
	case cfg.Trust != nil:
		m.tlsConfig = cfg.Trust.ServerConfig(trust.Roles()...)
	}
	return m
}

func hashToken(token string) [sha256.Size]byte { return sha256.Sum256([]byte("mp raft " + token)) }

// run accepts connections until ctx is done, and returns once each is dispatched or closed.
func (m *mux) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { m.listener.Close() })
	defer stop()
	defer m.grpc.Close()
	defer m.raft.Close()
	pause := time.Duration(0)
	for {
		conn, err := m.listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept connections on %s: %w", m.listener.Addr(), err)
		}
		if err != nil { // temporary, such as too many open files
			if pause == 0 {
				m.log.Warn("cannot accept a connection; retrying", "address", m.listener.Addr().String(), "error", err)
			}
			pause = min(max(pause*2, 5*time.Millisecond), time.Second)
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
			continue
		}
		pause = 0
		m.pending <- struct{}{}
		wg.Go(func() {
			defer func() { <-m.pending }()
			m.dispatch(ctx, conn)
		})
	}
}

// dispatch reads the first bytes of a connection and passes it to gRPC or raft, or closes it.
func (m *mux) dispatch(ctx context.Context, conn net.Conn) {
	if m.tlsConfig != nil { // as on Kubernetes
		conn = lingerIfForwarded(conn)
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	dispatched := false
	defer func() {
		stop()
		if !dispatched {
			conn.Close()
		}
	}()
	conn.SetDeadline(time.Now().Add(m.handshakeTimeout))
	if m.tlsConfig != nil {
		secure := m.acceptTLS(ctx, conn)
		if secure == nil {
			return
		}
		conn = secure
	}
	first := make([]byte, len(raftMagic))
	n, err := io.ReadFull(conn, first)
	switch {
	case err == nil && string(first) == http2Preface[:len(first)]:
		stop()
		conn.SetDeadline(time.Time{})
		dispatched = m.grpc.deliver(ctx, &prefixedConn{Conn: conn, first: first})
	case err == nil && string(first) == raftMagic:
		v, version, err := m.acceptHandshake(conn)
		if err != nil { // The peer exited or stalled, which raft reports.
			m.log.Debug("incomplete handshake from a peer coordinator", "remote", conn.RemoteAddr().String(), "error", err)
			return
		}
		if r := membership.CheckVersion(m.version, "the peer", version); r != nil {
			v = wrongVersion
			m.rejections.report(conn, "rejected a peer coordinator of another version", "error", r)
		} else if v != accepted {
			m.rejections.report(conn, "rejected a peer coordinator", "error", v.err())
		}
		if _, err := conn.Write([]byte{byte(v)}); err != nil || v != accepted {
			return
		}
		stop()
		conn.SetDeadline(time.Time{})
		dispatched = m.raft.deliver(ctx, conn)
	case n > 0 && first[0] == tlsHandshake: // a client with a token probes for TLS first; see trust.ProbeTLS
		m.log.Debug("rejected a TLS connection", "remote", conn.RemoteAddr().String())
		io.WriteString(conn, badRequest) // any non-TLS response will do
	case n > 0:
		m.rejections.report(conn, "rejected a connection with an unknown protocol", "first", fmt.Sprintf("%q", first[:n]))
		// Send a response that a browser or curl can display.
		io.WriteString(conn, badRequest+"This is an mp coordinator. It serves gRPC (protocol/mppb/mp.proto), not HTTP. Use mp jobs --coordinator HOST:PORT.\n")
	}
}

// acceptHandshake reads the raft handshake after raftMagic, and validates all but the peer's version, which it returns
// unless the peer is rejected for another reason. It returns an error only if reading fails.
func (m *mux) acceptHandshake(conn net.Conn) (v handshakeResult, version string, err error) {
	head := make([]byte, 1+sha256.Size)
	if n, err := io.ReadFull(conn, head); n > 0 && head[0] != handshakeFormat {
		return wrongVersion, client.UnnamedVersion, nil
	} else if err != nil {
		return 0, "", err
	}
	id, err := readShortString(conn)
	if err == nil {
		version, err = readShortString(conn)
	}

	switch {
	case err != nil:
		return 0, "", err
	case subtle.ConstantTimeCompare(head[1:], m.token[:]) != 1:
		return wrongToken, "", nil
	case id != m.id:
		return wrongNode, "", nil
	case m.tlsConfig != nil && !isCoordinator(conn):
		return wrongRole, "", nil
	case m.local && localuser.Check(conn) != nil:
		return wrongUser, "", nil
	}
	return accepted, version, nil
}

// readShortString reads a one-byte length, and a string of that length.
func readShortString(r io.Reader) (string, error) {
	length := make([]byte, 1)
	if _, err := io.ReadFull(r, length); err != nil {
		return "", err
	}
	text := make([]byte, length[0])
	_, err := io.ReadFull(r, text)
	return string(text), err
}

// sendHandshake is the client side of acceptHandshake. On success it clears the connection's
// deadline.
func (m *mux) sendHandshake(conn net.Conn, id string, timeout time.Duration) error {
	conn.SetDeadline(time.Now().Add(timeout))
	handshake := slices.Concat([]byte(raftMagic), []byte{handshakeFormat}, m.token[:],
		[]byte{byte(len(id))}, []byte(id), []byte{byte(len(m.version))}, []byte(m.version))
	if _, err := conn.Write(handshake); err != nil {
		return err
	}
	response := make([]byte, 1)
	if _, err := io.ReadFull(conn, response); err != nil {
		return fmt.Errorf("read the handshake response: %w", err)
	}
	conn.SetDeadline(time.Time{})
	return handshakeResult(response[0]).err()
}

// prefixedConn first returns the bytes that were read to detect the protocol.
type prefixedConn struct {
	net.Conn
	first []byte
}

// NetConn returns the underlying connection.
func (p *prefixedConn) NetConn() net.Conn { return p.Conn }

func (p *prefixedConn) Read(b []byte) (int, error) {
	if len(p.first) > 0 {
		n := copy(b, p.first)
		p.first = p.first[n:]
		return n, nil
	}
	return p.Conn.Read(b)
}

// muxListener is a net.Listener that gets its connections from a mux.
type muxListener struct {
	address net.Addr
	conns   chan net.Conn
	once    sync.Once
	closed  chan struct{}
}

// acceptTimeout is how long a connection waits for Accept. Raft does not accept while its disk is
// full.
const acceptTimeout = time.Second

func newMuxListener(a net.Addr) *muxListener {
	return &muxListener{address: a, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// deliver passes a connection to Accept and reports whether it was taken.
func (l *muxListener) deliver(ctx context.Context, c net.Conn) bool {
	timer := time.NewTimer(acceptTimeout)
	defer timer.Stop()
	select {
	case l.conns <- c:
		return true
	case <-l.closed:
	case <-ctx.Done():
	case <-timer.C:
	}
	return false
}

func (l *muxListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *muxListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *muxListener) Addr() net.Addr { return l.address }
