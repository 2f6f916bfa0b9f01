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
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/localuser"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// peerServer is where others reach this worker: peers its ring and its snapshots, clients what it does for them beside its training.
type peerServer struct {
	address string // host:port for peers
	token   string
	peerKey func() string                                   // shows that a worker belongs to the cluster; empty until the first Welcome
	local   bool                                            // see ClusterConfig.LocalUser
	connect func(context.Context, string) (net.Conn, error) // to other workers
	log     *slog.Logger

	listener net.Listener
	server   *grpc.Server
	rings    *rpc.Server
	serving  sync.WaitGroup
}

// clientSilence is for how long a client may be silent: one that was stopped must not keep its place for ever. Rings look at their own
// silence.
const clientSilence = 30 * time.Second

// handshakeTimeout is how long a connection may take to say what it is.
const handshakeTimeout = 10 * time.Second

// listen takes the address; serve must follow, and close gives it back.
func listen(c ClusterConfig) (*peerServer, error) {
	d := &peerServer{token: c.Token, peerKey: func() string { return "" }, local: c.LocalUser, connect: c.towards(trust.Worker), log: c.Logger, rings: rpc.NewServer()}
	for _, left := range []string{"made", "fetched"} { // by a process before
		if err := os.RemoveAll(filepath.Join(c.Scratch, left)); err != nil {
			return nil, fmt.Errorf("clear the scratch folder: %w", err)
		}
	}
	if err := os.MkdirAll(c.Scratch, 0o700); err != nil {
		return nil, fmt.Errorf("create the scratch folder: %w; choose another with --scratch", err)
	}
	l, err := client.Listen(c.Listen, clientSilence)
	if err != nil {
		return nil, fmt.Errorf("listen for other workers at %s: %w; choose another --listen: %w", c.Listen, err, job.ErrConfig)
	}
	if d.address = c.Advertise; d.address == "" {
		d.address = advertised(l.Addr(), c.Host)
	}
	if c.Trust != nil {
		l = tls.NewListener(l, c.Trust.Server(callers()...))
	}
	d.listener = l
	d.server = grpc.NewServer(append(rpc.ServerOptions(), grpc.MaxRecvMsgSize(mppb.MaxMessageBytes), grpc.MaxSendMsgSize(mppb.MaxMessageBytes),
		grpc.Creds(client.ServerCredentials(c.Trust)), grpc.ConnectionTimeout(handshakeTimeout),
		client.NoKeepalive(), grpc.ChainStreamInterceptor(client.Patience(clientSilence, rpc.LinkMethod), d.admit))...)
	d.rings.Register(d.server)
	return d, nil
}

// advertised is a listener's address with the host's name where it listens on every interface.
func advertised(a net.Addr, host string) string {
	t, ok := a.(*net.TCPAddr)
	if !ok || !t.IP.IsUnspecified() || host == "" {
		return a.String()
	}
	return net.JoinHostPort(host, fmt.Sprint(t.Port))
}

// serve accepts peers.
func (d *peerServer) serve(states mppb.PeerServer) {
	mppb.RegisterPeerServer(d.server, states)
	d.serving.Go(func() {
		if err := d.server.Serve(d.listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			d.log.Warn("peers cannot reach this worker any more", "address", d.listener.Addr().String(), "reason", err)
		}
	})
}

func (d *peerServer) close() {
	d.rings.Close()
	d.server.Stop()
	d.listener.Close() // one that was never served is not the server's
	d.serving.Wait()
}

// Permissions say which role may make a call to a worker. A call that is not here, nobody may.
func Permissions() map[string]trust.Role {
	return map[string]trust.Role{
		rpc.LinkMethod:                  trust.Worker,
		mppb.Peer_State_FullMethodName:  trust.Worker,
		mppb.Peer_Fill_FullMethodName:   trust.Worker,
		mppb.Images_Pack_FullMethodName: trust.Worker,
	}
}

// callers are the roles that may make any call.
func callers() []trust.Role {
	return slices.Compact(slices.Sorted(maps.Values(Permissions())))
}

// admit lets in only who has the role for a call and the cluster's token, or needs none.
func (d *peerServer) admit(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	// Without TLS nobody has a role.
	if p := client.CallerOf(stream.Context()); p != (trust.Party{}) && p.Role != Permissions()[info.FullMethod] {
		return status.Errorf(codes.PermissionDenied, "%s is not permitted for a %s", info.FullMethod, p.Role)
	}
	if same(stream.Context(), client.PeerKey, d.peerKey()) {
		return handler(srv, stream)
	}
	if err := d.checkToken(stream.Context()); err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	return handler(srv, stream)
}

// same says whether a call brings this secret under key. Nobody has an empty one.
func same(ctx context.Context, key, secret string) bool {
	got := metadata.ValueFromIncomingContext(ctx, key)
	return secret != "" && len(got) == 1 && subtle.ConstantTimeCompare([]byte(got[0]), []byte(secret)) == 1
}

// checkToken refuses who neither shows the token nor may do without it.
func (d *peerServer) checkToken(ctx context.Context) error {
	switch {
	case same(ctx, client.TokenKey, d.token):
		return nil
	case d.local:
		if err := client.LocalUser(ctx); err != nil {
			return fmt.Errorf("this worker runs as user %s, and %w: pass its --token", localuser.Own(), err)
		}
		return nil
	case d.token == "":
		return nil
	}
	return errors.New("missing or invalid token: pass the coordinators' token with --token")
}

// dial returns a client of a member's Peer service.
func (d *peerServer) dial(m *mppb.Member) (mppb.PeerClient, func() error, error) {
	conn, err := grpc.NewClient("passthrough:///"+m.Address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(d.connect), // which speaks TLS where there is any
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(mppb.MaxMessageBytes)), grpc.WithStreamInterceptor(d.introduce))
	if err != nil {
		return nil, nil, fmt.Errorf("reach %s: %w", m.Name, err)
	}
	return mppb.NewPeerClient(conn), conn.Close, nil
}

// introduce sends the token and the key of workers.
func (d *peerServer) introduce(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if d.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, client.TokenKey, d.token)
	}
	if key := d.peerKey(); key != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, client.PeerKey, key)
	}
	return streamer(ctx, desc, cc, method, opts...)
}

// rings forms groups between processes.
type rings struct {
	*peerServer
	failAfter func() time.Duration // how long a peer may be silent
}

func (r rings) form(ctx context.Context, o assignment) (allreduce.Group, error) {
	members := make([]rpc.Member, len(o.view.Members))
	for i, m := range o.view.Members {
		members[i] = rpc.Member{Address: m.Address, Machine: m.Machine}
	}
	return r.rings.Form(ctx, rpc.Config{
		Job: jobKey(o.view), View: o.view.Number, Rank: o.rank, Members: members,
		Dial: r.connect, Introduce: r.introduce, FailAfter: r.failAfter(), Kernels: kernels(), Logger: r.log,
	})
}
