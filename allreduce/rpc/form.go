package rpc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"mp/allreduce"
)

// hello is the first frame of every stream. Its field names are part of the wire format.
type hello struct {
	Protocol    int
	Job         string
	View        uint64
	Rank, Size  int
	Stream      string     // one of the stream name constants
	Ring        string     `json:",omitempty"` // name of a subring; empty for the ring of all members
	Index       int        // connection index; always 0
	Connections int        // always connectionsPerPeer
	Piece       int        // maximum payload of a frame, Config.chunkBytes; not a piece of a pack
	Outbox      *shmHandle // the sender's shared memory; nil if payloads are sent inline, in the frames
	Packs       bool       `json:",omitempty"` // the sender offers to pack the chunks of sums
}

// connectionsPerPeer is the number of connections to a neighbour.
const connectionsPerPeer = 1

// welcome is the response to hello.
type welcome struct {
	Shared bool // the receiver has mapped the sender's shared memory
	Packs  bool `json:",omitempty"` // the receiver accepts packed chunks
}

// Names of the streams.
const (
	streamControl  = "control" // heartbeats and the reason for closing
	streamMax      = "max"     // Max
	streamSum      = "sum"     // Sum and Exchange
	streamShortcut = "home"    // from the last member of a machine to its first; see allreduce.Plan
)

// LinkMethod is the full gRPC method name of the ring's streams, for use in interceptors.
const LinkMethod = "/mp.allreduce.Ring/Link"

// HTTP/2 flow-control window and buffer sizes in bytes.
const (
	windowSize = 4 << 20
	bufferSize = 128 << 10
)

// Form closes the previous group, connects to both neighbours and returns the new group, which the
// caller must close. ctx applies only to forming.
//
// Form waits until ctx is done for a neighbour that has not formed this view yet. It returns a
// PeerError if the neighbour's machine is unreachable for twice FailAfter.
//
// While the group is open, peers in an older view or another job are rejected, and their Form fails
// with codes.FailedPrecondition. Other peers wait until this process forms their view.
func (s *Server) Form(ctx context.Context, c Config) (allreduce.Group, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	g := newGroup(c)
	if err := s.setGroup(g); err != nil {
		return nil, fmt.Errorf("form view %d: %w", c.View, err)
	}
	if g.Size() == 1 {
		return g, nil
	}
	if err := g.join(ctx); err != nil {
		g.Close()
		return nil, fmt.Errorf("form view %d as rank %d of %d: %w", c.View, c.Rank, g.Size(), err)
	}
	if c.Logger != nil {
		c.Logger.Debug("ring formed", "view", c.View, "rank", c.Rank, "size", g.Size(), "shared", g.sum.shm != nil)
	}
	return g, nil
}

// join opens the outgoing streams, waits for the incoming ones and starts the failure detector. Any
// failure, including the end of ctx, breaks the group.
func (g *group) join(ctx context.Context) error {
	if !g.acquire() {
		return g.waitErr()
	}
	defer g.release()
	stop := context.AfterFunc(ctx, func() { g.fail(g.describePendingPeers(context.Cause(ctx))) })
	if err := g.openStreams(); err != nil {
		stop()
		g.fail(err)
		return g.waitErr()
	}
	select {
	case <-g.formed:
	case <-g.done:
	}
	if !stop() || g.isBroken() {
		return g.waitErr()
	}
	g.wg.Go(g.monitorHeartbeats)
	return nil
}

// describePendingPeers wraps cause with the peers that forming was still waiting for.
func (g *group) describePendingPeers(cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var pending []string
	if c := g.pendingPeer; c != nil {
		pending = append(pending, fmt.Sprintf("rank %d at %s does not speak the ring protocol (%s)",
			c.rank, g.Members[c.rank].Address, cmp.Or(g.pendingErr, "no response")))
	}
	for _, c := range []*peer{g.left, g.shortcut.from} {
		if c != nil && slices.Contains(slices.Collect(maps.Values(g.missing)), c) {
			pending = append(pending, fmt.Sprintf("rank %d has not connected", c.rank))
		}
	}
	if len(pending) == 0 {
		return cause
	}
	return fmt.Errorf("%s: %w", strings.Join(pending, ", "), cause)
}

// newJSONFrame returns a frame whose body is the JSON encoding of body.
func newJSONFrame(kind byte, body any) *outFrame {
	text, err := json.Marshal(body)
	if err != nil {
		panic(fmt.Sprintf("a frame's body is not valid JSON: %v", err))
	}
	return &outFrame{header: header{kind: kind, length: uint32(len(text))}, body: mem.SliceBuffer(text)}
}

// openStreams opens all outgoing streams: those to the right neighbour and, on the last member of a
// machine, the shortcut to its first member.
func (g *group) openStreams() error {
	client, err := g.dial(g.right)
	if err != nil {
		return err
	}
	control, _, err := g.openWithRetry(client, g.right, hello{Stream: streamControl})
	if err != nil {
		return err
	}
	g.mu.Lock()
	if g.err == nil {
		g.right.start(control)
	}
	g.mu.Unlock()
	if err := g.openDataStream(client, g.max, streamMax); err != nil {
		return err
	}
	if err := g.openDataStream(client, g.sum, streamSum); err != nil || g.shortcut.to == nil {
		return err
	}
	if client, err = g.dial(g.shortcut.to); err != nil {
		return err
	}
	return g.openDataStream(client, g.shortcut, streamShortcut)
}

// openDataStream opens the outgoing side of ds. For sums within a machine it offers shared memory,
// and falls back to inline payloads if the peer cannot map it.
func (g *group) openDataStream(client *grpc.ClientConn, ds *dataStream, name string) error {
	h := hello{Stream: name}
	var shm *slotPool
	machine := g.Members[g.Rank()].Machine
	sameMachine := machine != "" && machine == g.Members[ds.to.rank].Machine
	h.Packs = g.Packs && !sameMachine && ds == g.sum
	if sameMachine && ds != g.max && g.name == "" { // A subring within a machine carries only votes.
		var err error
		if shm, err = newSlotPool(g, 2*min(2*(g.Size()-1), allreduce.MaxInFlight)); err == nil {
			h.Outbox = shm.handle()
		} else if g.Logger != nil {
			g.Logger.Debug("shared memory is unavailable; the ring uses TCP", "why", err)
		}
	}
	s, resp, err := g.openWithRetry(client, ds.to, h)
	isMapped := err == nil && resp.Shared
	if shm != nil && !isMapped {
		shm.close()
		shm = nil
	}
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	ds.shm = shm // tearDown frees it
	ds.sendsPacked = h.Packs && resp.Packs
	if g.err == nil {
		ds.out = s
		g.wg.Go(func() { ds.readCredits(s) })
	}
	return nil
}

// openWithRetry opens a stream, retrying with backoff until the peer accepts it. It fails if the
// peer rejects the stream or stays unreachable.
func (g *group) openWithRetry(client *grpc.ClientConn, to *peer, h hello) (grpc.ClientStream, welcome, error) {
	fail := func(err error) (grpc.ClientStream, welcome, error) { return nil, welcome{}, err }
	start := time.Now()
	g.setPendingPeer(to, "")
	for delay := 5 * time.Millisecond; ; delay = min(2*delay, 100*time.Millisecond) {
		s, resp, err := g.openStream(client, h)
		if err == nil {
			g.setPendingPeer(nil, "")
			return s, resp, nil
		}
		if g.isBroken() {
			return fail(errBroken)
		}
		reason := status.Convert(err).Message()
		if elapsed, attempts := g.dialFailures(start); elapsed > 2*g.FailAfter && attempts > 1 {
			cause := fmt.Errorf("unreachable for %.1f s: %s", elapsed.Seconds(), reason)
			return fail(&allreduce.PeerError{Rank: to.rank, Kind: allreduce.KindConnection, Err: cause})
		}
		code := status.Code(err)
		if code == codes.FailedPrecondition || code == codes.Unauthenticated {
			return fail(&allreduce.PeerError{Rank: to.rank, Kind: allreduce.KindProtocol, Err: err})
		}
		// The peer may not be listening yet, or may still hold an earlier attempt.
		if retryable := code == codes.Unavailable || code == codes.AlreadyExists; !retryable {
			return fail(to.streamError(err))
		}
		g.setPendingPeer(to, reason)
		select {
		case <-time.After(delay):
		case <-g.done:
			return fail(errBroken)
		}
	}
}

// errBroken aborts connection attempts of a broken group. The actual cause is in group.err.
var errBroken = errors.New("the group is broken")

// setPendingPeer records the peer that has yet to accept a stream, and its last error.
func (g *group) setPendingPeer(to *peer, lastErr string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pendingPeer = to
	g.pendingErr = lastErr
}

// dialFailures returns the time since the last successful dial, or since start if that is later,
// and the number of consecutive failed dials.
func (g *group) dialFailures(start time.Time) (time.Duration, int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lastDial.After(start) {
		start = g.lastDial
	}
	return time.Since(start), g.failedDials
}

// openStream opens a stream, sends hello and waits for the peer's welcome.
func (g *group) openStream(client *grpc.ClientConn, h hello) (grpc.ClientStream, welcome, error) {
	h.Protocol = protocolVersion
	h.Job = g.Job
	h.View = g.View
	h.Rank = g.Rank()
	h.Size = g.Size()
	h.Connections = connectionsPerPeer
	h.Piece = g.chunkBytes
	h.Ring = g.name
	var resp welcome
	s, err := client.NewStream(g.streamCtx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, LinkMethod)
	if err != nil {
		return nil, resp, err
	}
	s.SendMsg(newJSONFrame(frameHello, h)) // on failure, RecvMsg returns the status
	var f inFrame
	if err := s.RecvMsg(&f); err != nil {
		return nil, resp, err
	}
	kind := f.kind
	text := f.copyBody()
	f.free()
	if kind != frameWelcome {
		return nil, resp, status.Errorf(codes.Internal, "frame of kind %q where a welcome is expected", kind)
	}
	if err := json.Unmarshal(text, &resp); err != nil {
		return nil, resp, status.Errorf(codes.Internal, "read welcome: %v", err)
	}
	return s, resp, nil
}

// enableKeepalive turns on TCP keepalive. It detects a dead machine during forming, before the
// ring's heartbeats start.
func (g *group) enableKeepalive(s net.Conn) {
	if t, ok := s.(interface{ NetConn() net.Conn }); ok {
		s = t.NetConn()
	}
	if t, ok := s.(*net.TCPConn); ok { // best effort: the coordinator also detects the failure
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: g.FailAfter, Interval: g.FailAfter, Count: 2})
	}
}

// dial creates a gRPC client for a peer and registers it for tearDown.
func (g *group) dial(to *peer) (*grpc.ClientConn, error) {
	address := g.Members[to.rank].Address
	connect := g.Dial
	if connect == nil {
		connect = func(ctx context.Context, a string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", a)
		}
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), // Config.Dial handles TLS
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec{})),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			s, err := connect(ctx, address)
			g.mu.Lock()
			defer g.mu.Unlock()
			if err != nil {
				g.failedDials++
				return nil, err
			}
			if g.err != nil {
				s.Close()
				return nil, errBroken
			}
			g.sockets = append(g.sockets, s)
			g.lastDial = time.Now()
			g.failedDials = 0
			g.enableKeepalive(s)
			return s, nil
		}),
		grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: g.FailAfter,
			Backoff: backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 100 * time.Millisecond}}),
		grpc.WithInitialWindowSize(windowSize), grpc.WithInitialConnWindowSize(windowSize),
		grpc.WithReadBufferSize(bufferSize), grpc.WithWriteBufferSize(bufferSize),
	}
	if g.Interceptor != nil {
		options = append(options, grpc.WithStreamInterceptor(g.Interceptor))
	}
	client, err := grpc.NewClient("passthrough:///ring", options...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clients = append(g.clients, client)
	return client, nil
}
