package rpc

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	"mp/protocol/client"
)

// Peer is a coordinator node.
type Peer struct {
	ID      string
	Address string // host:port
}

// NodeKey is the metadata key for the ID of a calling coordinator. Such calls are served from the
// local disk, without redirects.
const NodeKey = "mp-node"

// IsPeerCall reports whether the caller of an RPC is another coordinator.
func IsPeerCall(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, NodeKey)) > 0
}

// Pool holds a node's connections to its peers. It is safe for concurrent use.
type Pool struct {
	Node   string              // ID of the calling node
	Token  string              // the cluster's shared token, if it has one
	Client client.ClientConfig // how to connect

	mu    sync.Mutex
	conns map[Peer]*grpc.ClientConn
}

// Connect returns the connection to a peer, without blocking. Its calls pass IsPeerCall.
func (pool *Pool) Connect(p Peer) (grpc.ClientConnInterface, error) {
	pool.mu.Lock()
	defer pool.mu.Unlock()
	if pool.conns == nil {
		pool.conns = map[Peer]*grpc.ClientConn{}
	}
	if pool.conns[p] == nil {
		conn, err := client.Connect(pool.Client, p.Address)
		if err != nil {
			return nil, err
		}
		pool.conns[p] = conn
	}

	identity := []string{NodeKey, pool.Node}
	if pool.Token != "" {
		identity = append(identity, client.TokenKey, pool.Token)
	}
	return peerConn{conn: pool.conns[p], identity: identity}, nil
}

// reconnectTimeout limits the wait for a peer that is still down.
const reconnectTimeout = 500 * time.Millisecond

// Reconnect retries all failed connections at once, and waits briefly for them. Otherwise calls to a peer that has
// restarted fail until gRPC's backoff ends.
func (pool *Pool) Reconnect(ctx context.Context) {
	pool.mu.Lock()
	conns := slices.Collect(maps.Values(pool.conns))
	pool.mu.Unlock()

	for _, conn := range conns {
		conn.ResetConnectBackoff()
	}
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	for _, conn := range conns {
		conn.WaitForStateChange(ctx, connectivity.TransientFailure)
	}
}

// Close closes all connections.
func (pool *Pool) Close() {
	pool.mu.Lock()
	defer pool.mu.Unlock()
	for _, conn := range pool.conns {
		conn.Close()
	}
}

// peerConn identifies every call as a coordinator's.
type peerConn struct {
	conn     *grpc.ClientConn
	identity []string // metadata keys and values
}

func (c peerConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.conn.Invoke(metadata.AppendToOutgoingContext(ctx, c.identity...), method, args, reply, opts...)
}

func (c peerConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return c.conn.NewStream(metadata.AppendToOutgoingContext(ctx, c.identity...), desc, method, opts...)
}
