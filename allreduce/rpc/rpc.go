// Package rpc implements allreduce.Group across processes, as a ring of gRPC streams in which each
// member connects to its right neighbour. Members on the same machine pass payloads through shared
// memory and send only their location on the stream.
//
// The package owns the frame format, the handshake, the heartbeats and the ring algorithm. It must
// never import protocol messages, tensors or the worker. Start reading at Server.Form in form.go,
// then group.go and collectives.go. allreduce/DESIGN.md explains the choice of a ring.
package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"google.golang.org/grpc"

	"mp/allreduce"
)

// ErrConfig is wrapped by Form's error for an invalid Config.
var ErrConfig = errors.New("bad ring configuration")

// Config describes the group to form. Job, View and Members must be the same on all members.
type Config struct {
	Job     string
	View    uint64 // increases over the lifetime of a Server
	Rank    int    // this member's index in Members
	Members []Member
	// FailAfter is the heartbeat timeout. Heartbeats continue during long computations, but not
	// while a process is suspended.
	FailAfter time.Duration
	// Dial opens a connection to host:port. It must use TLS if the peers' listeners do. Nil means
	// plain TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Interceptor, if not nil, intercepts every outgoing stream, for example to add a token.
	Interceptor grpc.StreamClientInterceptor
	Kernels     allreduce.Kernels // inner loops of the fixed-point sum, of which the ring uses those on integers
	// Packs packs the sums on links to other machines, where the peer sets it too. The reference kernels are too slow for that.
	Packs  bool
	Logger *slog.Logger // may be nil

	// chunkBytes is the maximum payload of a message. It must be a multiple of 4*allreduce.Block
	// and the same on all members. Only tests set it, to split short vectors into many messages.
	// Zero selects a size based on the vector's length.
	chunkBytes int
}

// Member is the location of a member.
type Member struct {
	Address string // host:port
	Machine string // members with the same non-empty value try to share memory
}

// Validate returns an error that wraps ErrConfig if c is invalid.
func (c Config) Validate() error {
	n := len(c.Members)
	switch {
	case n == 0 || c.Rank < 0 || c.Rank >= n:
		return fmt.Errorf("%w: rank %d of %d members", ErrConfig, c.Rank, n)
	case c.FailAfter <= 0:
		return fmt.Errorf("%w: FailAfter must be positive, it is %v", ErrConfig, c.FailAfter)
	}
	if n > 1 && c.Members[(c.Rank+1)%n].Address == "" {
		return fmt.Errorf("%w: rank %d has no address", ErrConfig, (c.Rank+1)%n)
	}
	return nil
}
