package rpc

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"mp/allreduce"
)

// msgStream is either end of a gRPC stream.
type msgStream interface {
	SendMsg(any) error
	RecvMsg(any) error
}

// peer is another member of the ring. Neighbours have a control stream, which carries heartbeats
// and the close reason.
type peer struct {
	group *group
	rank  int

	mu             sync.Mutex    // serializes sends
	control        msgStream     // control stream; nil until connected
	reasonReceived chan struct{} // closed when the peer's close reason has arrived
	ended          chan struct{} // closed when the control stream has ended

	lastSeen atomic.Int64 // time of the peer's latest frame, in nanoseconds since group.created
}

func newPeer(g *group, rank int) *peer {
	return &peer{group: g, rank: rank, reasonReceived: make(chan struct{}), ended: make(chan struct{})}
}

// start attaches the control stream and starts its reader and heartbeat goroutines.
func (p *peer) start(stream msgStream) {
	p.control = stream
	p.markAlive()
	p.group.wg.Go(p.readControl)
	p.group.wg.Go(p.sendHeartbeats)
}

func (p *peer) markAlive() { p.lastSeen.Store(int64(time.Since(p.group.created))) }

// idleTime returns the time since the peer's latest frame.
func (p *peer) idleTime() time.Duration {
	return time.Since(p.group.created) - time.Duration(p.lastSeen.Load())
}

func (p *peer) send(f *outFrame) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.control.SendMsg(f)
}

// sendHeartbeats sends a heartbeat every FailAfter/4 until the group breaks.
func (p *peer) sendHeartbeats() {
	t := time.NewTicker(p.group.FailAfter / 4)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			if p.send(&outFrame{header: header{kind: frameHeartbeat}}) != nil {
				return // readControl reports the error
			}
		case <-p.group.done:
			return
		}
	}
}

// closeReason is the body of a member's final control frame. Its field names are part of the wire
// format.
type closeReason struct {
	Rank int    // the suspected member
	Kind string // an allreduce.PeerError kind, or kindLength
	Text string
}

// kindLength means that the members' vectors differ in length.
const kindLength = "length"

// closeReasonFor converts err to the close reason to send to the neighbours.
func (g *group) closeReasonFor(err error) closeReason {
	var peerErr *allreduce.PeerError
	switch {
	case errors.Is(err, allreduce.ErrLength):
		return closeReason{Rank: g.Rank(), Kind: kindLength, Text: err.Error()}
	case errors.As(err, &peerErr):
		return closeReason{Rank: peerErr.Rank, Kind: peerErr.Kind, Text: peerErr.Err.Error()}
	default:
		return closeReason{Rank: g.Rank(), Kind: allreduce.KindConnection, Text: "it aborted: " + err.Error()}
	}
}

// toError converts a close reason from the given rank to an error.
func (r closeReason) toError(from int) error {
	if r.Kind == kindLength {
		return fmt.Errorf("rank %d: %s: %w", from, r.Text, allreduce.ErrLength)
	}
	return &allreduce.PeerError{Rank: r.Rank, Kind: r.Kind, Err: errors.New(r.Text)}
}

var errLeft = errors.New("it left the group")

// readControl handles the frames of the control stream until it ends. An end without a close reason
// breaks the group.
func (p *peer) readControl() {
	defer close(p.ended)
	g := p.group
	for {
		var f inFrame
		if err := p.control.RecvMsg(&f); err != nil {
			if !p.hasCloseReason() {
				g.fail(p.streamError(err))
			}
			return
		}
		p.markAlive()
		kind := f.kind
		text := f.copyBody()
		f.free()
		p.handleControlFrame(kind, text)
	}
}

// handleControlFrame processes a heartbeat or a close reason. Only the first close reason counts. It
// breaks the group, after the active collectives if the peer left normally. An invalid frame also
// breaks the group.
func (p *peer) handleControlFrame(kind byte, body []byte) {
	if kind == frameHeartbeat {
		return
	}
	g := p.group
	if kind != frameBye && kind != frameBroken {
		cause := fmt.Errorf("frame of kind %q where a heartbeat is expected", kind)
		g.fail(&allreduce.PeerError{Rank: p.rank, Kind: allreduce.KindProtocol, Err: cause})
		return
	}
	if p.hasCloseReason() {
		return
	}
	var reason closeReason
	if json.Unmarshal(body, &reason) != nil {
		cause := fmt.Errorf("invalid close reason: %.100q", body)
		g.fail(&allreduce.PeerError{Rank: p.rank, Kind: allreduce.KindProtocol, Err: cause})
		return
	}
	if kind == frameBye {
		g.handlePeerLeft(reason.toError(p.rank))
	} else {
		g.fail(reason.toError(p.rank))
	}
	close(p.reasonReceived)
}

func (p *peer) hasCloseReason() bool {
	select {
	case <-p.reasonReceived:
		return true
	default:
		return false
	}
}

// streamError converts the error that ended a stream to a PeerError that blames this peer.
func (p *peer) streamError(err error) *allreduce.PeerError {
	e := &allreduce.PeerError{Rank: p.rank, Kind: allreduce.KindConnection}
	switch s := status.Convert(err); {
	case errors.Is(err, io.EOF):
		e.Err = errors.New("it closed its stream unexpectedly")
	case s.Code() == codes.Internal || s.Code() == codes.ResourceExhausted || s.Code() == codes.Unimplemented:
		e.Kind = allreduce.KindProtocol
		e.Err = errors.New(s.Message())
	case s.Code() == codes.Canceled:
		e.Err = errors.New("connection reset")
		if alert := tlsAlert(p.control); alert != nil {
			e.Err = fmt.Errorf("connection reset (%w)", alert)
		}
	default:
		e.Err = fmt.Errorf("connection reset (%s)", s.Message())
	}
	return e
}

// tlsAlert returns the TLS alert on the connection of an incoming stream, if the server's
// credentials record one.
func tlsAlert(stream msgStream) error {
	s, ok := stream.(grpc.ServerStream)
	if !ok {
		return nil
	}
	if from, ok := grpcpeer.FromContext(s.Context()); ok {
		if recorder, ok := from.AuthInfo.(interface{ TLSAlert() error }); ok {
			return recorder.TLSAlert()
		}
	}
	return nil
}

// sendCloseReason sends the final frame of the control stream.
func (p *peer) sendCloseReason(kind byte, reason closeReason) {
	p.send(newJSONFrame(kind, reason)) // best effort
	if s, ok := p.control.(grpc.ClientStream); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		s.CloseSend()
	}
}

// monitorHeartbeats breaks the group when a neighbour has sent nothing for FailAfter. Time during
// which this process was suspended is not counted.
func (g *group) monitorHeartbeats() {
	interval := g.FailAfter / 8
	t := time.NewTicker(interval)
	defer t.Stop()
	last := time.Now()
	for {
		select {
		case <-g.done:
			return
		case <-t.C:
		}
		if now := time.Now(); now.Sub(last) > g.FailAfter/2 {
			g.left.markAlive()
			g.right.markAlive()
		}
		last = time.Now()
		for _, p := range []*peer{g.left, g.right} {
			if s := p.idleTime(); s > g.FailAfter {
				cause := fmt.Errorf("no heartbeat for %.1f s", s.Seconds())
				g.fail(&allreduce.PeerError{Rank: p.rank, Kind: allreduce.KindTimeout, Err: cause})
			}
		}
	}
}
