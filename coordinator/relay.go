package coordinator

import (
	"net"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// Relay connects the caller to another coordinator of this cluster. It adds no credentials: the caller's own TLS
// session or token travels inside, so that coordinator authenticates it as on a direct connection.
func (c *clusterService) Relay(stream mppb.Cluster_RelayServer) error {
	to := metadata.ValueFromIncomingContext(stream.Context(), client.RelayKey)
	if len(to) != 1 || !slices.ContainsFunc(c.peers(), func(p Peer) bool { return p.Address == to[0] }) {
		return status.Error(codes.InvalidArgument, "the destination is not a coordinator of this cluster")
	}
	conn, err := trust.DialTCP(stream.Context(), to[0])
	if err != nil {
		return status.Errorf(codes.Unavailable, "coordinator %s cannot reach %s: %v", c.cfg.ID, to[0], err)
	}
	defer conn.Close()
	if err := stream.Send(&mppb.Chunk{}); err != nil {
		return err
	}
	c.spliceUntilStopped(conn, stream)
	return nil
}

// spliceUntilStopped copies between conn and stream until either is closed or the coordinator stops.
func (c *Coordinator) spliceUntilStopped(conn net.Conn, stream mppb.Cluster_RelayServer) {
	go func() {
		select {
		case <-c.stopping:
		case <-stream.Context().Done():
		}
		conn.Close()
	}()
	client.Splice(conn, stream)
}
