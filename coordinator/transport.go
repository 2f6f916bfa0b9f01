package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// transport implements raft.StreamLayer over the port that each coordinator shares between raft and
// gRPC.
type transport struct {
	mux   *mux          // owns the port, and passes raft's incoming connections to mux.raft
	peers func() []Peer // all coordinators, with their current addresses
	self  string        // address of this node
	dial  func(ctx context.Context, address string) (net.Conn, error)

	once   sync.Once
	closed chan struct{}

	mu     sync.Mutex
	paused bool // set while this node's disk hangs; see setPaused
	open   map[*trackedConn]bool
}

func newTransport(c *Coordinator) *transport {
	return &transport{
		mux: c.mux, peers: c.peers, self: c.address, dial: c.cfg.hooks.dial, closed: make(chan struct{}),
		open: map[*trackedConn]bool{},
	}
}

// Close unblocks Accept. The mux keeps running for the next raft instance.
func (tr *transport) Close() error {
	tr.once.Do(func() { close(tr.closed) })
	return nil
}

// trackedConn is a connection that setPaused can close.
type trackedConn struct {
	net.Conn
	transport *transport
}

func (t *trackedConn) Close() error {
	t.transport.mu.Lock()
	delete(t.transport.open, t)
	t.transport.mu.Unlock()
	return t.Conn.Close()
}

var errTransportPaused = errors.New("raft traffic is paused until the disk responds")

// track registers a connection, so that setPaused can close it. While the transport is paused, it
// closes the connection and fails.
func (tr *transport) track(c net.Conn) (net.Conn, error) {
	t := &trackedConn{c, tr}
	tr.mu.Lock()
	paused := tr.paused
	if !paused {
		tr.open[t] = true
	}
	tr.mu.Unlock()
	if paused {
		c.Close()
		return nil, errTransportPaused
	}
	return t, nil
}

// setPaused disconnects this node from its peers, or allows connections again. Raft sees a network
// partition.
func (tr *transport) setPaused(on bool) {
	tr.mu.Lock()
	tr.paused = on
	var toClose []*trackedConn
	for t := range tr.open {
		if on {
			toClose = append(toClose, t)
		}
	}
	tr.mu.Unlock()
	for _, t := range toClose {
		t.Close()
	}
}

// Accept returns the next connection of another coordinator.
func (tr *transport) Accept() (net.Conn, error) {
	for {
		select {
		case c := <-tr.mux.raft.conns:
			if c, err := tr.track(c); err == nil {
				return c, nil
			}
		case <-tr.mux.raft.closed:
			return nil, net.ErrClosed
		case <-tr.closed:
			return nil, net.ErrClosed
		}
	}
}

// Dial connects to a coordinator and verifies its ID in the handshake.
func (tr *transport) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := tr.dial(ctx, string(address))
	if err != nil {
		return nil, err
	}
	if err := tr.mux.sendHandshake(conn, tr.idAt(string(address)), timeout); err != nil {
		conn.Close()
		return nil, fmt.Errorf("handshake with the coordinator at %s: %w", address, err)
	}
	return tr.track(conn)
}

// idAt returns the ID of the coordinator at an address, or "".
func (tr *transport) idAt(address string) string {
	for _, p := range tr.peers() {
		if p.Address == address {
			return p.ID
		}
	}
	return ""
}

// ServerAddr returns a node's current address. The one in the raft log may be outdated.
func (tr *transport) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	for _, p := range tr.peers() {
		if p.ID == string(id) {
			return raft.ServerAddress(p.Address), nil
		}
	}
	return "", fmt.Errorf("coordinator %s is not in this node's peer list", id)
}

// Addr returns the advertised address.
func (tr *transport) Addr() net.Addr { return tcpAddr(tr.self) }

type tcpAddr string

func (tcpAddr) Network() string  { return "tcp" }
func (n tcpAddr) String() string { return string(n) }
