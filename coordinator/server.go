package coordinator

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"path"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/localuser"
	"mp/protocol/mppb"
)

// control and cluster are the two services of a coordinator.
type (
	control struct {
		mppb.UnimplementedControlServer
		*Coordinator
	}
	cluster struct {
		mppb.UnimplementedClusterServer
		*Coordinator
	}
)

// nodeKey marks the calls of one coordinator to another, with its ID: they are answered from the node's own disk.
const nodeKey = "mp-node"

func fromNode(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, nodeKey)) > 0
}

func (c *Coordinator) newServer() *grpc.Server {
	second := max(c.cfg.FailAfter, time.Second)
	s := grpc.NewServer(
		grpc.Creds(client.ServerCredentials(c.cfg.Trust)),
		grpc.MaxRecvMsgSize(mppb.MaxMessageBytes), grpc.MaxSendMsgSize(mppb.MaxMessageBytes),
		grpc.InitialWindowSize(mppb.WindowBytes), grpc.InitialConnWindowSize(mppb.WindowBytes),
		client.NoKeepalive(), grpc.ConnectionTimeout(3*second),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := c.admitCall(ctx, info.FullMethod); err != nil {
				c.logRefusal(ctx, info.FullMethod, err)
				return nil, err
			}
			client.PlainText(req)
			return handler(ctx, req)
		}),
		// Whether a session is silent is for membership to say.
		grpc.ChainStreamInterceptor(client.Patience(10*second, mppb.Control_Session_FullMethodName, mppb.Cluster_Tunnel_FullMethodName), func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if info.FullMethod != mppb.Control_Session_FullMethodName || c.cfg.Trust != nil { // which is refused in its own words
				if err := c.admitCall(stream.Context(), info.FullMethod); err != nil {
					c.logRefusal(stream.Context(), info.FullMethod, err)
					return err
				}
			}
			return handler(srv, client.PlainStream{ServerStream: stream})
		}),
	)
	mppb.RegisterControlServer(s, &control{Coordinator: c})
	mppb.RegisterClusterServer(s, &cluster{Coordinator: c})
	mppb.RegisterAttacksServer(s, &attacks{Coordinator: c})
	mppb.RegisterCoordinatorsServer(s, &members{Coordinator: c})
	mppb.RegisterImagesServer(s, cmp.Or[mppb.ImagesServer](c.cfg.Images, mppb.UnimplementedImagesServer{}))
	healthpb.RegisterHealthServer(s, health.NewServer())
	return s
}

// Tunnel connects the caller to the embedded NATS server, which checks its token or its certificate's role again.
func (c *cluster) Tunnel(stream mppb.Cluster_TunnelServer) error {
	if c.cfg.DialNATS == nil {
		return status.Error(codes.Unimplemented, "this coordinator has no embedded NATS server")
	}
	conn, err := c.cfg.DialNATS(stream.Context(), "")
	if err != nil {
		return status.Errorf(codes.Unavailable, "connect to the NATS server of coordinator %s: %v", c.cfg.ID, err)
	}
	go func() {
		select {
		case <-c.stopping:
		case <-stream.Context().Done():
		}
		conn.Close()
	}()
	client.Splice(conn, stream)
	return nil
}

// logRefusal tells whoever runs this coordinator who was refused. One address cannot fill the log.
func (c *Coordinator) logRefusal(ctx context.Context, method string, err error) {
	who := client.Who(ctx)
	if c.refusals.Take(who) {
		c.log.Warn("rejected a call", "call", path.Base(method), "by", who, "reason", status.Convert(err).Message())
	}
}

// admitCall looks at the certificate or the token, and at the protocol of a call.
func (c *Coordinator) admitCall(ctx context.Context, method string) error {
	if c.cfg.Trust != nil {
		if err := permit(ctx, method); err != nil {
			return err
		}
	}
	if v := metadata.ValueFromIncomingContext(ctx, client.ProtocolKey); len(v) > 0 && v[0] != fmt.Sprint(mppb.Protocol) {
		return status.Errorf(codes.FailedPrecondition, "protocol mismatch: the coordinator uses protocol %d and the client uses %s; run the same version of mp "+
			"on both sides", mppb.Protocol, v[0])
	}
	if err := c.checkToken(ctx, tokenOf(ctx)); err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	return nil
}

// checkToken refuses a caller without TLS who neither shows the token nor may do without it.
func (c *Coordinator) checkToken(ctx context.Context, shown string) error {
	switch {
	case c.cfg.Token != "" && sameToken(shown, c.cfg.Token):
		return nil
	case c.cfg.LocalUser:
		return c.checkUser(client.LocalUser(ctx))
	case c.cfg.Token == "":
		return nil
	}
	return errors.New("missing or invalid token: pass the coordinators' token with --token")
}

// checkUser explains what localuser found about who connects.
func (c *Coordinator) checkUser(found error) error {
	if found == nil {
		return nil
	}
	advice := "start your own coordinator on another port (mp coordinator --listen 127.0.0.1:PORT) and select it with --coordinator"
	if c.cfg.Token != "" {
		advice = "pass its token with --token, or " + advice
	}
	if other, ok := errors.AsType[*localuser.OtherError](found); ok {
		return fmt.Errorf("this coordinator belongs to user %s, and you are user %s: %s", localuser.Own(), other.User, advice)
	}
	return fmt.Errorf("this coordinator accepts only user %s, and %w: start it with --token and pass the same token to clients", localuser.Own(), localuser.ErrUnknown)
}

func sameToken(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// notLeader tells whom to ask instead.
func (c *Coordinator) notLeader() error {
	id, address := c.Leader()
	return client.NotLeader(&mppb.Leader{Id: id, Address: address})
}

// grpcError maps what a command came to onto gRPC's codes, in one place.
func (c *Coordinator) grpcError(result membership.Result, err error) error {
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	case err != nil: // not leader any more, or the log cannot be written: somebody else may lead by now
		return c.notLeader()
	case result.Err == nil:
		return nil
	}
	code := codes.Internal
	for _, m := range []struct {
		err  error
		code codes.Code
	}{
		{membership.ErrJob, codes.InvalidArgument}, {membership.ErrCommand, codes.InvalidArgument}, {membership.ErrUnknown, codes.NotFound},
		{membership.ErrState, codes.FailedPrecondition}, {membership.ErrStale, codes.Aborted}, {membership.ErrRefused, codes.FailedPrecondition},
	} {
		if errors.Is(result.Err, m.err) {
			code = m.code
		}
	}
	return status.Error(code, result.Err.Error())
}
