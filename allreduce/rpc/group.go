package rpc

import (
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"mp/allreduce"
)

// group is one member of a ring. Background goroutines read the incoming streams; collectives run
// on the caller's goroutine.
type group struct {
	Config
	name        string         // of a subring; empty for the ring of all members
	created     time.Time      // origin of the group's monotonic clock
	plan        allreduce.Plan // schedule of a ring sum; each sum sets Length and ChunkSize in a copy
	left, right *peer
	max, sum    *dataStream
	shortcut    *dataStream  // sums from the last member of this machine to its first; see allreduce.Plan
	delay       delayTracker // for frames from the left neighbour

	// Stages of shutdown. They are channels so that waiters can select on them with a timeout.
	done         chan struct{}  // closed when the group is broken or closed
	notified     chan struct{}  // closed when the reason for closing has been sent to the neighbours
	leftEnded    chan struct{}  // closed when the left neighbour's control stream has ended or timed out
	disconnected chan struct{}  // closed when all outgoing connections are closed
	stopped      chan struct{}  // closed when all goroutines have exited and memory is released
	wg           sync.WaitGroup // background goroutines

	streamCtx context.Context // for outgoing streams; outlives Form and is cancelled by tearDown
	cancel    context.CancelFunc

	mu           sync.Mutex         // guards the fields below
	err          error              // why the group is broken
	active       int                // collectives in progress
	refs         int                // references that keep tearDown from releasing memory
	unreferenced *sync.Cond         // signalled when refs drops to 0
	peerLeft     error              // a neighbour has left; breaks the group once no collective is active
	skew         []time.Duration    // by rank: total delay behind the first member to reach each collective
	sockets      []net.Conn         // outgoing connections
	clients      []*grpc.ClientConn // their gRPC clients
	pendingPeer  *peer              // peer that has yet to accept an outgoing stream, or nil
	pendingErr   string             // its last error
	lastDial     time.Time          // time of the last successful dial
	failedDials  int                // failed dials since then
	accepted     map[string]bool    // incoming streams that have arrived, by name
	missing      map[string]*peer   // incoming streams that are not ready yet, and their peers
	formed       chan struct{}      // closed when missing is empty
	subrings     map[string]*group  // by name
	subringAdded chan struct{}      // closed and replaced when subrings grows
}

// newGroup returns an unconnected member.
func newGroup(c Config) *group {
	n := len(c.Members)
	c.Kernels = c.Kernels.WithDefaults()
	g := &group{
		Config: c, created: time.Now(), skew: make([]time.Duration, n), accepted: map[string]bool{},
		done: make(chan struct{}), notified: make(chan struct{}), leftEnded: make(chan struct{}),
		disconnected: make(chan struct{}), stopped: make(chan struct{}), formed: make(chan struct{}),
		subrings: map[string]*group{}, subringAdded: make(chan struct{}),
	}
	g.unreferenced = sync.NewCond(&g.mu)
	g.left = newPeer(g, (c.Rank+n-1)%n)
	g.right = newPeer(g, (c.Rank+1)%n)
	g.max = newDataStream(g, g.left, g.right)
	g.sum = newDataStream(g, g.left, g.right)
	g.shortcut = newDataStream(g, nil, nil)
	g.missing = map[string]*peer{streamControl: g.left, streamMax: g.left, streamSum: g.left}
	machines := make([]string, n)
	for r, m := range c.Members {
		machines[r] = m.Machine
	}
	g.plan = allreduce.Plan{Rank: c.Rank, Size: n, Starts: allreduce.SegmentStarts(machines)}
	if first, last := g.plan.FirstLocalRank(), g.plan.LastLocalRank(); first != last {
		switch c.Rank {
		case first:
			g.shortcut.from = newPeer(g, last)
			g.missing[streamShortcut] = g.shortcut.from
		case last:
			g.shortcut.to = newPeer(g, first)
		}
	}
	g.streamCtx, g.cancel = context.WithCancel(context.Background())
	return g
}

// checksum updates a CRC-32C with b.
func (g *group) checksum(crc uint32, b []byte) uint32 {
	return crc32.Update(crc, castagnoli, b)
}

// sampledChecksum updates a CRC-32C with only the start of each page of b. This suffices for shared
// memory, where the only risk is a buffer that is overwritten before it is read.
func (g *group) sampledChecksum(crc uint32, b []byte) uint32 {
	const page, sampleBytes = 4096, 256
	for lo := 0; lo < len(b); lo += page {
		crc = crc32.Update(crc, castagnoli, b[lo:min(lo+sampleBytes, len(b))])
	}
	return crc
}

func (g *group) Rank() int { return g.Config.Rank }
func (g *group) Size() int { return len(g.Members) }

// Skew returns, by rank, the total time that the group has waited for each member.
func (g *group) Skew() []time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.skew)
}

// Close notifies the neighbours, waits briefly for the right neighbour to read pending data, and
// then waits for all goroutines to exit.
func (g *group) Close() error {
	g.mu.Lock()
	first := g.err == nil
	active := g.active
	if first {
		g.err = fmt.Errorf("%w: closed by this member", allreduce.ErrBroken)
		close(g.done)
	}
	g.mu.Unlock()
	if first {
		reason := closeReason{Rank: g.Rank(), Kind: allreduce.KindConnection, Text: errLeft.Error()}
		if active > 0 {
			g.tearDown(frameBroken, reason)
		} else {
			g.tearDown(frameBye, reason)
		}
	}
	<-g.stopped
	return nil
}

// fail breaks the group. Only the first cause is kept.
func (g *group) fail(cause error) { g.shutDown(frameBroken, cause) }

// shutDown breaks the group and starts tearDown, which sends the neighbours a final frame of the
// given kind.
func (g *group) shutDown(kind byte, cause error) {
	g.mu.Lock()
	first := g.err == nil
	if first {
		g.err = fmt.Errorf("%w: %w", allreduce.ErrBroken, cause)
		close(g.done)
	}
	g.mu.Unlock()
	if first {
		go g.tearDown(kind, g.closeReasonFor(cause)) // Close waits for it
	}
}

// handlePeerLeft breaks the group once no collective is active. Active ones may still complete,
// because the peer has already sent its data.
func (g *group) handlePeerLeft(cause error) {
	g.mu.Lock()
	busy := g.active > 0
	if busy && g.peerLeft == nil {
		g.peerLeft = cause
	}
	g.mu.Unlock()
	if !busy {
		g.shutDown(frameBye, cause)
	}
}

// waitErr returns the error of a broken group. It first waits until the connections are closed, so
// that gRPC no longer uses the caller's memory.
func (g *group) waitErr() error {
	<-g.disconnected
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

// beginOp registers a collective. The caller must call end when it finishes. Until then, cancelling
// ctx breaks the group.
func (g *group) beginOp(ctx context.Context) (end func(), err error) {
	if err := ctx.Err(); err != nil {
		g.fail(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return nil, g.err
	}
	g.active++
	g.refs++
	stop := context.AfterFunc(ctx, func() { g.fail(ctx.Err()) })
	return func() {
		stop()
		g.mu.Lock()
		g.active--
		var peerLeft error
		if g.active == 0 {
			peerLeft = g.peerLeft
		}
		g.mu.Unlock()
		g.release()
		if peerLeft != nil {
			g.shutDown(frameBye, peerLeft)
		}
	}, nil
}

// acquire keeps tearDown from releasing memory until release is called. It returns false if the
// group is already broken.
func (g *group) acquire() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return false
	}
	g.refs++
	return true
}

func (g *group) release() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refs--
	if g.refs == 0 {
		g.unreferenced.Broadcast()
	}
}

// tearDown sends the neighbours a final frame of the given kind with the reason, then releases
// everything in reverse order of creation. g.done must already be closed.
func (g *group) tearDown(kind byte, reason closeReason) {
	timeout, stop := context.WithTimeout(context.Background(), g.FailAfter/4)
	defer stop()
	// Send the reason before closing any stream, so that the neighbours do not blame this member.
	var senders sync.WaitGroup
	g.mu.Lock()
	connected := map[*peer]bool{g.left: g.left.control != nil, g.right: g.right.control != nil}
	g.mu.Unlock()
	for c, isConnected := range connected {
		if isConnected {
			senders.Go(func() { c.sendCloseReason(kind, reason) })
		}
	}
	sent := make(chan struct{})
	go func() {
		senders.Wait()
		close(sent)
	}()
	select {
	case <-sent:
	case <-timeout.Done(): // a neighbour is not reading
	}
	close(g.notified) // lets the handlers of the incoming data streams return
	await := func(c *peer) {
		isUnresponsive := reason.Kind == allreduce.KindTimeout && reason.Rank == c.rank
		if connected[c] && !isUnresponsive {
			select {
			case <-c.ended:
			case <-timeout.Done():
			}
		}
	}
	// Closing a connection discards unread data, so wait until the right neighbour closes its side.
	if kind == frameBye {
		g.max.closeSend()
		g.sum.closeSend()
		g.shortcut.closeSend()
	}
	go func() {
		await(g.left)
		close(g.leftEnded)
	}()
	await(g.right)
	if kind == frameBye && g.shortcut.out != nil {
		select {
		case <-g.shortcut.outEnded:
		case <-timeout.Done():
		}
	}
	g.cancel()
	g.mu.Lock()
	sockets := g.sockets
	clients := g.clients
	g.mu.Unlock()
	for _, s := range sockets {
		if t, ok := s.(interface{ NetConn() net.Conn }); ok {
			s = t.NetConn() // closing the TLS connection would first write an alert
		}
		s.Close() // otherwise a write to a suspended peer would block ClientConn.Close
	}
	for _, c := range clients {
		c.Close()
	}
	close(g.disconnected)
	<-g.leftEnded
	<-sent
	g.mu.Lock()
	for g.refs > 0 {
		g.unreferenced.Wait()
	}
	g.mu.Unlock()
	g.wg.Wait()
	g.sum.free()
	g.shortcut.free()
	close(g.stopped)
}

// failOnEOF breaks the group after the left neighbour closed a data stream, and returns the error.
// The neighbour's close reason, if it arrives in time, identifies the member that left.
func (g *group) failOnEOF() error {
	select {
	case <-g.left.reasonReceived:
	case <-g.done:
	case <-time.After(closeReasonTimeout):
	}
	g.mu.Lock()
	cause := g.peerLeft
	g.mu.Unlock()
	if cause == nil {
		cause = &allreduce.PeerError{Rank: g.left.rank, Kind: allreduce.KindConnection, Err: errLeft}
	}
	g.fail(cause)
	return g.waitErr()
}

// closeReasonTimeout is how long a collective waits for a close reason on the control stream.
const closeReasonTimeout = 100 * time.Millisecond

// failOnStreamError breaks the group after a data stream to or from c failed, and returns the
// error. It first waits for a close reason, which is more accurate than err.
func (g *group) failOnStreamError(c *peer, err error) error {
	timeout := closeReasonTimeout
	if c != g.left && c != g.right { // the reason must travel around the ring
		timeout = g.FailAfter
	}
	select {
	case <-g.done:
	case <-time.After(timeout):
		g.fail(c.streamError(err))
	}
	return g.waitErr()
}
