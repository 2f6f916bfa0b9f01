package client

import (
	"cmp"
	"context"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc/metadata"

	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// directHeadStart is how long a direct connection may take before relays are tried too.
const directHeadStart = 200 * time.Millisecond

// relayDialer reaches the coordinators that a redirect names, even if their addresses work only inside the cluster, as
// behind `kubectl port-forward` or `ssh -L`. The coordinators whose addresses the user gave relay the connection.
type relayDialer struct {
	direct   ClientConfig    // with its defaults
	identity *trust.Identity // nil without TLS
}

// dial returns the first connection that succeeds, direct or relayed.
func (d relayDialer) dial(ctx context.Context, address string) (net.Conn, error) {
	if slices.Contains(d.direct.Addresses, address) {
		return d.direct.Dial(ctx, address)
	}
	race, endRace := context.WithCancel(ctx)
	defer endRace()
	headStart, endHeadStart := context.WithTimeout(race, directHeadStart)
	defer endHeadStart()
	conns := make(chan net.Conn) // nil for a failed attempt
	var directErr error
	go func() {
		conn, err := d.direct.Dial(race, address)
		if err != nil {
			conn, directErr = nil, err
			endHeadStart()
		}
		conns <- conn
	}()
	for _, relay := range d.direct.Addresses {
		go func() {
			<-headStart.Done()
			conns <- d.tryRelay(race, relay, address)
		}()
	}
	var first net.Conn
	for range 1 + len(d.direct.Addresses) {
		switch conn := <-conns; {
		case conn != nil && first == nil:
			first = conn
			endRace()
		case conn != nil:
			conn.Close()
		}
	}
	if first == nil {
		return nil, cmp.Or(ctx.Err(), directErr) // after a timeout, the next attempt gets more time
	}
	return first, nil
}

// tryRelay connects to address through the coordinator at relay, with TLS from end to end. It returns nil on failure.
func (d relayDialer) tryRelay(ctx context.Context, relay, address string) net.Conn {
	if ctx.Err() != nil {
		return nil
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) { return d.openRelay(ctx, relay, address) }
	if d.identity != nil {
		dial = d.identity.WrapDialer(dial, trust.Coordinator)
	}
	conn, err := dial(ctx, address)
	if err != nil {
		return nil
	}
	return conn
}

// openRelay returns a byte stream to address. It has its own connection to relay, which is closed with it.
func (d relayDialer) openRelay(ctx context.Context, relay, address string) (net.Conn, error) {
	config := d.direct
	config.FailAfter = time.Minute // ctx limits the attempt
	conn, err := newClientConn(config, relay)
	if err != nil {
		return nil, err
	}
	closeConn := func() { conn.Close() }
	defer context.AfterFunc(ctx, closeConn)()
	streamCtx := metadata.AppendToOutgoingContext(context.Background(), append(config.metadata(), RelayKey, address)...)
	stream, err := mppb.NewClusterClient(conn).Relay(streamCtx)
	if err == nil {
		_, err = stream.Recv() // the relay has connected
	}
	if err != nil {
		closeConn()
		return nil, err
	}
	local, remote := net.Pipe()
	go func() { // exits when local is closed
		defer closeConn()
		Splice(remote, stream)
	}()
	return local, nil
}
