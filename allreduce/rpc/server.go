package rpc

import (
	"encoding/json"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Each incoming stream starts with a hello frame and is answered with a welcome (form.go). The hello names the
// stream: control for heartbeats, max and sum for collectives, or shortcut for sums from a machine's last member to
// its first.

// Server accepts the incoming ring streams of a process, for one group at a time.
type Server struct {
	mu      sync.Mutex    // guards the fields below
	group   *group        // most recently formed group
	changed chan struct{} // closed and replaced when group changes
}

// NewServer returns a server without a group.
func NewServer() *Server { return &Server{changed: make(chan struct{})} }

// ServerOptions returns the options that a grpc.Server needs for ring streams: buffer sizes and the
// frame codec. Other services on the same server are unaffected.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ForceServerCodecV2(codec{}),
		grpc.InitialWindowSize(windowSize), grpc.InitialConnWindowSize(windowSize),
		grpc.ReadBufferSize(bufferSize), grpc.WriteBufferSize(bufferSize),
	}
}

// ringService is the handler type that grpc.ServiceDesc requires.
type ringService interface{ handle(grpc.ServerStream) error }

// Register adds the ring service to a gRPC server that was created with ServerOptions.
func (s *Server) Register(r grpc.ServiceRegistrar) {
	r.RegisterService(&grpc.ServiceDesc{
		ServiceName: "mp.allreduce.Ring", HandlerType: (*ringService)(nil),
		Streams: []grpc.StreamDesc{{
			StreamName: "Link", ServerStreams: true, ClientStreams: true,
			Handler: func(srv any, stream grpc.ServerStream) error { return srv.(ringService).handle(stream) },
		}},
	}, s)
}

// Close closes the current group, if any, and waits for its goroutines to exit.
func (s *Server) Close() error {
	s.mu.Lock()
	g := s.group
	s.mu.Unlock()
	if g == nil {
		return nil
	}
	return g.Close()
}

// supersedes reports whether g makes the given view stale. A broken group supersedes nothing,
// because view numbers restart when the coordinators lose their state.
func (g *group) supersedes(job string, view uint64) bool {
	isOlder := view < g.View
	isOtherJob := view == g.View && job != g.Job
	isStale := isOlder || isOtherJob
	return isStale && !g.isBroken()
}

// setGroup makes g the current group and closes the previous one. It fails if the previous one supersedes g.
func (s *Server) setGroup(g *group) error {
	s.mu.Lock()
	previous := s.group
	if previous != nil && previous.supersedes(g.Job, g.View) {
		s.mu.Unlock()
		return fmt.Errorf("%w: view %d of job %q is still active", ErrConfig, previous.View, previous.Job)
	}
	s.group = g
	close(s.changed)
	s.changed = make(chan struct{})
	s.mu.Unlock()
	if previous != nil {
		previous.Close()
	}
	return nil
}

// handle serves one incoming stream until its group shuts down.
func (s *Server) handle(stream grpc.ServerStream) error {
	var f inFrame
	if err := stream.RecvMsg(&f); err != nil {
		return err
	}
	var h hello
	kind := f.kind
	text := f.copyBody()
	f.free()
	if kind != frameHello {
		return status.Errorf(codes.InvalidArgument, "expected hello as the first frame, got kind %q", kind)
	}
	if err := json.Unmarshal(text, &h); err != nil {
		return status.Errorf(codes.InvalidArgument, "read hello: %v", err)
	}
	if h.Protocol != protocolVersion {
		return status.Errorf(codes.FailedPrecondition,
			"ring protocol mismatch: the receiver has version %d, the sender %d; run the same version everywhere", protocolVersion, h.Protocol)
	}
	g, err := s.waitForGroup(stream, h)
	if err != nil {
		return err
	}
	if h.Ring != "" {
		if g, err = g.waitForSubring(stream.Context(), h.Ring); err != nil {
			return err
		}
	}
	if err := g.checkHello(h); err != nil {
		return err
	}
	return g.serveStream(h, stream)
}

// waitForGroup blocks until this process has formed the view that h requests. It returns an error
// if the view is stale.
func (s *Server) waitForGroup(stream grpc.ServerStream, h hello) (*group, error) {
	for {
		s.mu.Lock()
		g := s.group
		changed := s.changed
		s.mu.Unlock()
		if g != nil && g.supersedes(h.Job, h.View) {
			return nil, status.Errorf(codes.FailedPrecondition, "the receiver is in view %d of job %q, not %d of %q",
				g.View, g.Job, h.View, h.Job)
		}
		// A newer view or a broken group means that this process has yet to call Form.
		if g != nil && h.View <= g.View && !g.isBroken() {
			return g, nil
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil, stream.Context().Err()
		}
	}
}

// checkHello returns an error if the peer's ring configuration differs from g's.
func (g *group) checkHello(h hello) error {
	sameTopology := h.Size == g.Size() && g.isExpectedSender(h)
	sameTransport := h.Connections == connectionsPerPeer && h.Piece == g.chunkBytes
	if sameTopology && sameTransport {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition,
		"view %d: the receiver expects size %d, rank %d, %d connections and chunk size %d; the sender has %d, %d, %d and %d",
		h.View, g.Size(), g.left.rank, connectionsPerPeer, g.chunkBytes, h.Size, h.Rank, h.Connections, h.Piece)
}

// isExpectedSender reports whether h comes from the rank that should open its stream. Unknown
// stream names are rejected later, by serveStream.
func (g *group) isExpectedSender(h hello) bool {
	if h.Stream == streamShortcut {
		return g.shortcut.from != nil && h.Rank == g.shortcut.from.rank
	}
	return h.Rank == g.left.rank
}

func (g *group) isBroken() bool {
	select {
	case <-g.done:
		return true
	default:
		return false
	}
}

// serveStream attaches an incoming stream to the group and keeps it open until shutdown.
func (g *group) serveStream(h hello, stream grpc.ServerStream) error {
	ds, ok := map[string]*dataStream{streamControl: nil, streamMax: g.max, streamSum: g.sum, streamShortcut: g.shortcut}[h.Stream]
	if !ok || h.Index != 0 {
		return status.Errorf(codes.InvalidArgument, "no stream %d of kind %q", h.Index, h.Stream)
	}
	if err := g.attachStream(h, ds, stream); err != nil {
		return err
	}
	<-g.notified // the group has notified its neighbours why it is closing
	if ds == nil {
		<-g.leftEnded // the left neighbour has ended this stream, or timed out
	}
	return nil
}

// attachStream sends the welcome and starts reading the stream. ds is nil for the control stream. It
// maps the sender's shared memory if possible, and closes g.formed once all expected streams are
// attached.
func (g *group) attachStream(h hello, ds *dataStream, stream grpc.ServerStream) error {
	if !g.acquire() {
		return status.Error(codes.AlreadyExists, "the group is broken")
	}
	defer g.release()
	g.mu.Lock()
	from := g.missing[h.Stream]
	duplicate := g.accepted[h.Stream]
	g.accepted[h.Stream] = true
	g.mu.Unlock()
	if duplicate {
		return status.Errorf(codes.AlreadyExists, "rank %d has already opened this stream", h.Rank)
	}
	var resp welcome
	if h.Outbox != nil && ds != nil {
		shm, err := h.Outbox.mmap(unix.O_RDONLY, unix.PROT_READ)
		if err != nil && g.Logger != nil {
			g.Logger.Debug("shared memory is unavailable; the ring uses TCP", "why", err)
		}
		ds.peerShm = shm
		resp.Shared = err == nil
	}
	if h.Packs && g.Packs && ds != nil {
		ds.receivesPacked = true
		resp.Packs = true
	}
	if err := stream.SendMsg(newJSONFrame(frameWelcome, resp)); err != nil {
		g.fail(from.streamError(err))
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return nil
	}
	if ds == nil {
		g.left.start(stream)
	} else {
		ds.credits = stream
		g.wg.Go(func() { ds.readFrames(stream) })
	}
	delete(g.missing, h.Stream)
	if len(g.missing) == 0 {
		close(g.formed)
	}
	return nil
}
