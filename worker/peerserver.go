package worker

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/allreduce"
	"mp/allreduce/rpc"
	"mp/internal/localuser"
	"mp/internal/perm"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
)

// peerServer is the worker's gRPC server. It serves ring connections, copies of the training state
// and packs to other workers, and dials theirs.
type peerServer struct {
	address   string // host:port for peers
	token     string
	peerKey   func() string                                   // returns the secret with which workers prove cluster membership to each other
	localUser bool                                            // callers other than this process's user need the token
	connect   func(context.Context, string) (net.Conn, error) // dials other workers
	log       *slog.Logger

	listener net.Listener
	server   *grpc.Server
	rings    *rpc.Server
	serving  sync.WaitGroup
}

// clientIdleTimeout disconnects unresponsive clients, so that a suspended process does not hold its
// connection forever. Rings have their own timeout.
const clientIdleTimeout = 30 * time.Second

// handshakeTimeout limits the time to establish a connection.
const handshakeTimeout = 10 * time.Second

// newPeerServer prepares the scratch directory and opens the port. The caller must call serve and,
// eventually, close.
func newPeerServer(c ClusterConfig) (*peerServer, error) {
	s := &peerServer{
		token: c.Token, peerKey: func() string { return "" }, localUser: c.LocalUser,
		connect: c.dialerFor(trust.Worker), log: c.Logger, rings: rpc.NewServer(),
	}
	for _, stale := range []string{uploadsDir, downloadsDir} { // left by an earlier process
		if err := os.RemoveAll(filepath.Join(c.Scratch, stale)); err != nil {
			return nil, fmt.Errorf("clear the scratch folder: %w", err)
		}
	}
	if err := os.MkdirAll(c.Scratch, perm.PrivateDir); err != nil {
		return nil, fmt.Errorf("create the scratch folder: %w; choose another with --scratch", err)
	}
	l, err := client.Listen(c.Listen, clientIdleTimeout)
	if err != nil {
		return nil, fmt.Errorf("listen for other workers at %s: %w; choose another --listen: %w", c.Listen, err, job.ErrConfig)
	}
	s.address = c.Advertise
	if s.address == "" {
		s.address = advertisedAddress(l.Addr(), c.Host)
	}
	if c.Trust != nil {
		l = tls.NewListener(l, c.Trust.ServerConfig(permittedRoles()...))
	}
	s.listener = l
	s.server = grpc.NewServer(append(rpc.ServerOptions(), grpc.MaxRecvMsgSize(mppb.MaxMessageBytes), grpc.MaxSendMsgSize(mppb.MaxMessageBytes),
		grpc.Creds(client.ServerCredentials(c.Trust)), grpc.ConnectionTimeout(handshakeTimeout),
		client.NoKeepalive(), grpc.ChainStreamInterceptor(client.StreamTimeout(clientIdleTimeout, rpc.LinkMethod), s.authorize))...)
	s.rings.Register(s.server)
	return s, nil
}

// advertisedAddress returns a listener's address, with host in place of a wildcard IP.
func advertisedAddress(a net.Addr, host string) string {
	t, ok := a.(*net.TCPAddr)
	if !ok || !t.IP.IsUnspecified() || host == "" {
		return a.String()
	}
	return net.JoinHostPort(host, fmt.Sprint(t.Port))
}

// serve starts accepting connections in the background.
func (s *peerServer) serve(states mppb.PeerServer) {
	mppb.RegisterPeerServer(s.server, states)
	s.serving.Go(func() {
		if err := s.server.Serve(s.listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			s.log.Warn("peers cannot reach this worker any more", "address", s.listener.Addr().String(), "reason", err)
		}
	})
}

func (s *peerServer) close() {
	s.rings.Close()
	s.server.Stop()
	s.listener.Close() // Stop does not close a listener that was never served.
	s.serving.Wait()
}

// Permissions returns the role that each RPC of a worker requires. Unlisted RPCs are denied to all
// roles.
func Permissions() map[string]trust.Role {
	return map[string]trust.Role{
		rpc.LinkMethod:                  trust.Worker,
		mppb.Peer_State_FullMethodName:  trust.Worker,
		mppb.Peer_Fill_FullMethodName:   trust.Worker,
		mppb.Images_Pack_FullMethodName: trust.Worker,
	}
}

// permittedRoles returns the roles that may call at least one RPC.
func permittedRoles() []trust.Role {
	return slices.Compact(slices.Sorted(maps.Values(Permissions())))
}

// authorize is a stream interceptor. It checks the caller's role, and then requires the peer key or
// a valid token.
func (s *peerServer) authorize(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	// Without TLS, callers have no role.
	if p := client.CallerFromContext(stream.Context()); p != (trust.Principal{}) && p.Role != Permissions()[info.FullMethod] {
		return status.Errorf(codes.PermissionDenied, "%s is not permitted for a %s", info.FullMethod, p.Role)
	}
	if hasSecret(stream.Context(), client.PeerKey, s.peerKey()) {
		return handler(srv, stream)
	}
	if err := s.checkToken(stream.Context()); err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	return handler(srv, stream)
}

// hasSecret reports whether a call's metadata has secret under key. An empty secret never matches.
func hasSecret(ctx context.Context, key, secret string) bool {
	got := metadata.ValueFromIncomingContext(ctx, key)
	return secret != "" && len(got) == 1 && subtle.ConstantTimeCompare([]byte(got[0]), []byte(secret)) == 1
}

// checkToken fails unless the caller sends the token or needs none.
func (s *peerServer) checkToken(ctx context.Context) error {
	switch {
	case hasSecret(ctx, client.TokenKey, s.token):
		return nil
	case s.localUser:
		if err := client.CheckLocalUser(ctx); err != nil {
			return fmt.Errorf("this worker runs as user %s, and %w: pass its --token", localuser.Current(), err)
		}
		return nil
	case s.token == "":
		return nil
	}
	return errors.New("missing or invalid token: pass the coordinators' token with --token")
}

// dial returns a client of a member's Peer service.
func (s *peerServer) dial(m *mppb.Member) (mppb.PeerClient, func() error, error) {
	conn, err := grpc.NewClient("passthrough:///"+m.Address,
		// The dialer adds TLS if it is configured.
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(s.connect),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes)), grpc.WithStreamInterceptor(s.attachCredentials))
	if err != nil {
		return nil, nil, fmt.Errorf("reach %s: %w", m.Name, err)
	}
	return mppb.NewPeerClient(conn), conn.Close, nil
}

// attachCredentials is a client interceptor that adds the token and the peer key to a call.
func (s *peerServer) attachCredentials(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if s.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, client.TokenKey, s.token)
	}
	if key := s.peerKey(); key != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, client.PeerKey, key)
	}
	return streamer(ctx, desc, cc, method, opts...)
}

// ringFactory is the groupFactory that connects processes in a gRPC ring.
type ringFactory struct {
	*peerServer
	peerTimeout func() time.Duration // how long a peer may be unresponsive
}

func (r ringFactory) formGroup(ctx context.Context, a assignment) (allreduce.Group, error) {
	members := make([]rpc.Member, len(a.view.Members))
	for i, m := range a.view.Members {
		members[i] = rpc.Member{Address: m.Address, Machine: m.Machine}
	}
	return r.rings.Form(ctx, rpc.Config{
		Job: jobKey(a.view), View: a.view.Number, Rank: a.rank, Members: members,
		Dial: r.connect, Interceptor: r.attachCredentials, FailAfter: r.peerTimeout(), Kernels: ops.FixedKernels(), Logger: r.log,
		Packs: ops.CanPack(),
	})
}
