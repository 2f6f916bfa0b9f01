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

// hello opens every stream.
type hello struct {
	Protocol    int
	Job         string
	View        uint64
	Rank, Size  int
	Stream      string // which of the streams this is
	Index       int    // 0: there is one
	Connections int    // 1
	Piece       int    // 0, but in tests
	Outbox      *offer // of the sum; nil: pieces come in the stream
}

// connections between two neighbours.
const connections = 1

// welcome answers.
type welcome struct {
	Shared bool // the outbox is open
}

// The streams to a member.
const (
	streamControl = "control"
	streamMax     = "max"
	streamSum     = "sum"
	streamHome    = "home" // from the last member of a machine to its first, if it has several
)

// LinkMethod is the full name of the call that carries a ring, for interceptors.
const LinkMethod = "/mp.allreduce.Ring/Link"

// Buffers and windows of a connection in bytes.
const (
	windowSize = 4 << 20
	bufferSize = 128 << 10
)

// Form connects to the neighbours and blocks until both are there: one that forms the view later is waited for until ctx
// ends, and one whose machine cannot be reached for twice FailAfter is an error that names it. While the group lasts, a neighbour of an older view or of
// another job is refused, which that one's Form returns as an error with codes.FailedPrecondition; any other waits until this process forms
// its view too. The group before is closed. ctx is for forming only. Close the group.
func (s *Server) Form(ctx context.Context, c Config) (allreduce.Group, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	g := newGroup(c)
	if err := s.enter(g); err != nil {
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
		c.Logger.Debug("ring formed", "view", c.View, "rank", c.Rank, "size", g.Size(), "shared", g.sum.box != nil)
	}
	return g, nil
}

// join connects to both neighbours.
func (g *group) join(ctx context.Context) error {
	if !g.use() {
		return g.failed()
	}
	defer g.release()
	stop := context.AfterFunc(ctx, func() { g.fail(g.unformed(context.Cause(ctx))) })
	if err := g.connect(); err != nil {
		stop()
		g.fail(err)
		return g.failed()
	}
	select {
	case <-g.whole:
	case <-g.done:
	}
	if !stop() || g.broken() {
		return g.failed()
	}
	g.running.Go(g.watch)
	return nil
}

// unformed adds to why forming ended whom it waited for.
func (g *group) unformed(cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var waited []string
	if c := g.asked; c != nil {
		waited = append(waited, fmt.Sprintf("rank %d at %s does not speak the ring protocol (%s)", c.rank, g.Members[c.rank].Address, cmp.Or(g.refusal, "no response")))
	}
	for _, c := range []*control{g.left, g.home.from} {
		if c != nil && slices.Contains(slices.Collect(maps.Values(g.missing)), c) {
			waited = append(waited, fmt.Sprintf("rank %d has not connected", c.rank))
		}
	}
	if len(waited) == 0 {
		return cause
	}
	return fmt.Errorf("%s: %w", strings.Join(waited, ", "), cause)
}

func encode(kind byte, body any) *outgoing {
	text, err := json.Marshal(body)
	if err != nil {
		panic(fmt.Sprintf("a frame's body is not valid JSON: %v", err))
	}
	return &outgoing{header: header{kind: kind, length: uint32(len(text))}, body: mem.SliceBuffer(text)}
}

// connect opens all streams to the right neighbour, and to the first member of this machine where this is its last.
func (g *group) connect() error {
	client, err := g.dial(g.right)
	if err != nil {
		return err
	}
	control, _, err := g.patiently(client, g.right, hello{Stream: streamControl})
	if err != nil {
		return err
	}
	g.mu.Lock()
	if g.err == nil {
		g.right.start(control)
	}
	g.mu.Unlock()
	if err := g.carry(client, g.max, streamMax); err != nil {
		return err
	}
	if err := g.carry(client, g.sum, streamSum); err != nil || g.home.to == nil {
		return err
	}
	if client, err = g.dial(g.home.to); err != nil {
		return err
	}
	return g.carry(client, g.home, streamHome)
}

// carry opens a stream for operations, with shared memory for sums where the other side may read it.
func (g *group) carry(client *grpc.ClientConn, l *ringStream, name string) error {
	h := hello{Stream: name}
	var box *slots
	if here := g.Members[g.Rank()].Machine; here != "" && here == g.Members[l.to.rank].Machine && l != g.max {
		var err error
		if box, err = newSlots(g, 2*min(2*(g.Size()-1), allreduce.MostUnderWay)); err == nil {
			h.Outbox = box.offer()
		} else if g.Logger != nil {
			g.Logger.Debug("shared memory is unavailable; the ring uses TCP", "why", err)
		}
	}
	s, answer, err := g.patiently(client, l.to, h)
	if box != nil && (err != nil || !answer.Shared) {
		box.close()
		box = nil
	}
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	l.box = box // tearDown frees it
	if g.err == nil {
		l.out = s
		g.running.Go(func() { l.listen(s) })
	}
	return nil
}

// patiently opens a stream, again and again until the other side is there.
func (g *group) patiently(client *grpc.ClientConn, to *control, h hello) (grpc.ClientStream, welcome, error) {
	fail := func(err error) (grpc.ClientStream, welcome, error) { return nil, welcome{}, err }
	since := time.Now()
	g.asks(to, "")
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		s, answer, err := g.open(client, h)
		if away, tries := g.unreached(since); err != nil && away > 2*g.FailAfter && tries > 1 && !g.broken() {
			return fail(&allreduce.PeerError{Rank: to.rank, Kind: allreduce.KindConnection, Err: fmt.Errorf("unreachable for %.1f s: %s", away.Seconds(), status.Convert(err).Message())})
		}
		switch code := status.Code(err); {
		case err == nil:
			g.asks(nil, "")
			return s, answer, nil
		case g.broken():
			return fail(errBroken)
		case code == codes.Unavailable, code == codes.AlreadyExists: // not there yet, or still busy with an old attempt of ours
		case code == codes.FailedPrecondition, code == codes.Unauthenticated:
			return fail(&allreduce.PeerError{Rank: to.rank, Kind: allreduce.KindProtocol, Err: err})
		default:
			return fail(to.gone(err))
		}
		g.asks(to, status.Convert(err).Message())
		select {
		case <-time.After(pause):
		case <-g.done:
			return fail(errBroken)
		}
	}
}

// errBroken ends attempts of a group that is broken; its own error says why.
var errBroken = errors.New("the group is broken")

// asks notes who shall take a stream, and why it has not.
func (g *group) asks(to *control, refusal string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asked, g.refusal = to, refusal
}

// unreached is for how long, and in how many tries, no connection could be made: since a moment, or since the last one.
func (g *group) unreached(since time.Time) (time.Duration, int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.reached.After(since) {
		since = g.reached
	}
	return time.Since(since), g.missed
}

// open opens a stream and waits until the neighbour takes it.
func (g *group) open(client *grpc.ClientConn, h hello) (grpc.ClientStream, welcome, error) {
	h.Protocol, h.Job, h.View, h.Rank, h.Size = protocol, g.Job, g.View, g.Rank(), g.Size()
	h.Connections, h.Piece = connections, g.piece
	var answer welcome
	s, err := client.NewStream(g.streams, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, LinkMethod)
	if err != nil {
		return nil, answer, err
	}
	s.SendMsg(encode(frameHello, h)) // where it fails, RecvMsg says why
	var f incoming
	if err := s.RecvMsg(&f); err != nil {
		return nil, answer, err
	}
	kind, text := f.kind, f.bytes()
	f.free()
	if kind != frameWelcome {
		return nil, answer, status.Errorf(codes.Internal, "frame of kind %q where a welcome is expected", kind)
	}
	if err := json.Unmarshal(text, &answer); err != nil {
		return nil, answer, status.Errorf(codes.Internal, "read welcome: %v", err)
	}
	return s, answer, nil
}

// askForLife lets the kernel detect that a neighbour's machine is gone while nothing is sent: the ring's own heartbeats
// begin when it is formed.
func (g *group) askForLife(s net.Conn) {
	if t, ok := s.(interface{ NetConn() net.Conn }); ok {
		s = t.NetConn()
	}
	if t, ok := s.(*net.TCPConn); ok { // where it is refused, the coordinator finds out later
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: g.FailAfter, Interval: g.FailAfter, Count: 2})
	}
}

// dial makes a connection to a member.
func (g *group) dial(to *control) (*grpc.ClientConn, error) {
	address := g.Members[to.rank].Address
	connect := g.Dial
	if connect == nil {
		connect = func(ctx context.Context, a string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", a)
		}
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), // TLS is a matter of who dials
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec{})),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			s, err := connect(ctx, address)
			g.mu.Lock()
			defer g.mu.Unlock()
			if err != nil {
				g.missed++
				return nil, err
			}
			if g.err != nil {
				s.Close()
				return nil, errBroken
			}
			g.sockets, g.reached, g.missed = append(g.sockets, s), time.Now(), 0
			g.askForLife(s)
			return s, nil
		}),
		grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: g.FailAfter,
			Backoff: backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 100 * time.Millisecond}}),
		grpc.WithInitialWindowSize(windowSize), grpc.WithInitialConnWindowSize(windowSize),
		grpc.WithReadBufferSize(bufferSize), grpc.WithWriteBufferSize(bufferSize),
	}
	if g.Introduce != nil {
		options = append(options, grpc.WithStreamInterceptor(g.Introduce))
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
