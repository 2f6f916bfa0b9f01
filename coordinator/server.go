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
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/localuser"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// controlService implements the Control gRPC service for workers, and clusterService the Cluster
// service for clients. Config.Trust, if set, makes both require TLS certificates; otherwise callers
// present the shared Config.Token, if there is one.
type (
	controlService struct {
		mppb.UnimplementedControlServer
		*Coordinator
	}
	clusterService struct {
		mppb.UnimplementedClusterServer
		*Coordinator
	}
)

// newServer returns the gRPC server with all services. Its interceptors authorize calls and
// sanitize messages.
func (c *Coordinator) newServer() *grpc.Server {
	timeoutUnit := max(c.cfg.FailAfter, time.Second)
	s := grpc.NewServer(
		grpc.Creds(client.ServerCredentials(c.cfg.Trust)),
		grpc.MaxRecvMsgSize(mppb.MaxMessageBytes), grpc.MaxSendMsgSize(mppb.MaxMessageBytes),
		grpc.InitialWindowSize(mppb.WindowBytes), grpc.InitialConnWindowSize(mppb.WindowBytes),
		client.NoKeepalive(), grpc.ConnectionTimeout(3*timeoutUnit),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := c.authorizeCall(ctx, info.FullMethod); err != nil {
				c.logRejectedCall(ctx, info.FullMethod, err)
				return nil, err
			}
			client.SanitizeMessage(req)
			return handler(ctx, req)
		}),
		// Sessions are exempt from the idle timeout, because the leader detects their failure from
		// heartbeats. So are tunnels to NATS and relays, which carry entire connections.
		grpc.ChainStreamInterceptor(client.StreamTimeout(10*timeoutUnit,
			mppb.Control_Session_FullMethodName, mppb.Cluster_Tunnel_FullMethodName, mppb.Cluster_Relay_FullMethodName)),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			// Without TLS, checkHello authenticates a session by its first message, and tells a
			// rejected worker why.
			if info.FullMethod != mppb.Control_Session_FullMethodName || c.cfg.Trust != nil {
				if err := c.authorizeCall(stream.Context(), info.FullMethod); err != nil {
					c.logRejectedCall(stream.Context(), info.FullMethod, err)
					return err
				}
			}
			return handler(srv, client.SanitizingStream{ServerStream: stream})
		}),
	)
	mppb.RegisterControlServer(s, &controlService{Coordinator: c})
	mppb.RegisterClusterServer(s, &clusterService{Coordinator: c})
	mppb.RegisterAttacksServer(s, &attackService{Coordinator: c})
	mppb.RegisterCoordinatorsServer(s, &memberService{Coordinator: c})
	mppb.RegisterImagesServer(s, cmp.Or[mppb.ImagesServer](c.cfg.Images, mppb.UnimplementedImagesServer{}))
	healthpb.RegisterHealthServer(s, health.NewServer())
	return s
}

// Tunnel connects the caller to the NATS message server in this process, which carries metrics.
// That server checks the caller's token or its certificate's role again.
func (c *clusterService) Tunnel(stream mppb.Cluster_TunnelServer) error {
	if c.cfg.DialNATS == nil {
		return status.Error(codes.Unimplemented, "this coordinator has no embedded NATS server")
	}
	conn, err := c.cfg.DialNATS(stream.Context(), "")
	if err != nil {
		return status.Errorf(codes.Unavailable, "connect to the NATS server of coordinator %s: %v", c.cfg.ID, err)
	}
	c.spliceUntilStopped(conn, stream)
	return nil
}

// logRejectedCall logs a rejected call, rate-limited per caller.
func (c *Coordinator) logRejectedCall(ctx context.Context, method string, err error) {
	if c.cfg.LocalUser && hasCallerHungUp(ctx) {
		return
	}
	who := client.DescribeCaller(ctx)
	if c.rejectionLimiter.Allow(who) {
		c.log.Warn("rejected a call", "call", path.Base(method), "by", who, "reason", status.Convert(err).Message())
	}
}

// hangUpDelay is how much later than the kernel gRPC may notice a closed connection.
const hangUpDelay = 200 * time.Millisecond

// hasCallerHungUp reports whether a caller's user is unknown because it has closed its connection, as
// workers do once another coordinator has answered.
func hasCallerHungUp(ctx context.Context) bool {
	if !errors.Is(client.CheckLocalUser(ctx), localuser.ErrUnknown) {
		return false
	}
	select {
	case <-ctx.Done():
		return true
	case <-time.After(hangUpDelay):
		return false
	}
}

// authorizeCall checks the certificate or token of a call, and the caller's version.
func (c *Coordinator) authorizeCall(ctx context.Context, method string) error {
	if c.cfg.Trust != nil {
		c.callers.add(client.CallerFromContext(ctx))
		if err := checkRole(ctx, method); err != nil {
			return err
		}
		if refusal := c.checkRevoked(client.CallerFromContext(ctx)); refusal != nil { // its connection is about to be closed
			return status.Error(codes.PermissionDenied, refusal.Text)
		}
	}
	if err := c.checkToken(ctx, tokenFromContext(ctx)); err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	if method == mppb.Control_Session_FullMethodName { // its Hello has the version, and a Refusal makes the worker exit
		return nil
	}

	who := "this client"
	version := client.CallerVersion(ctx)
	if rpc.IsPeerCall(ctx) {
		who = "this peer"
		version = cmp.Or(version, client.UnnamedVersion)
	}
	if r := membership.CheckVersion(c.cfg.Version, who, version); r != nil {
		return status.Error(codes.FailedPrecondition, r.Error())
	}
	return nil
}

// checkToken rejects a caller that has no valid token, unless none is required or Config.LocalUser
// admits it as a local process of the coordinator's OS user.
func (c *Coordinator) checkToken(ctx context.Context, token string) error {
	switch {
	case c.cfg.Token != "" && sameToken(token, c.cfg.Token):
		return nil
	case c.cfg.LocalUser:
		return c.explainUserError(client.CheckLocalUser(ctx))
	case c.cfg.Token == "":
		return nil
	}
	return errors.New("missing or invalid token: pass the coordinators' token with --token")
}

// explainUserError adds advice to an error of the local user check. It returns nil for nil.
func (c *Coordinator) explainUserError(cause error) error {
	if cause == nil {
		return nil
	}
	advice := "start your own coordinator on another port (mp coordinator --listen 127.0.0.1:PORT) and select it with --coordinator"
	if c.cfg.Token != "" {
		advice = "pass its token with --token, or " + advice
	}
	if other, ok := errors.AsType[*localuser.OtherUserError](cause); ok {
		return fmt.Errorf("this coordinator belongs to user %s, and you are user %s: %s", localuser.Current(), other.User, advice)
	}
	return fmt.Errorf("this coordinator accepts only user %s, and %w: start it with --token and pass the same token to clients",
		localuser.Current(), localuser.ErrUnknown)
}

func sameToken(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// notLeader returns the error that redirects a client to the leader.
func (c *Coordinator) notLeader() error {
	id, address := c.Leader()
	if cause := c.logs.failureCause(); cause != "" && (address == "" || id == c.cfg.ID) {
		return client.CannotLead(fmt.Sprintf("it cannot write to the disk that contains %s: %s", c.cfg.DataDir, cause))
	}
	return client.NotLeader(&mppb.Leader{Id: id, Address: address})
}
