package coordinator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// session is one worker's stream, which starts with the worker's Hello message and the leader's
// Welcome or Refusal. The worker then sends statuses, its heartbeats. One goroutine receives
// messages and posts them to the leader loop (Coordinator.leading, nil on other nodes). The RPC's
// own goroutine sends the messages that the loop queues in the outbox. The loop blocks on neither.
type session struct {
	hello        membership.Hello
	capabilities membership.Capabilities // the optional features that the worker's Hello announced
	credential   string                  // proves hello.Previous, the worker ID that a reconnecting worker claims

	probes sync.Map // channels for the worker's replies to speed and link measurements, by request ID

	// Owned by the leader loop.
	worker      uint64 // 0 until the Welcome
	number      uint64 // distinguishes this session from the worker's others
	view        uint64 // number of the last view sent
	job         string // job of that view
	closeReason string // why the stream ended; empty while it is open

	needs    []membership.Need // last sent; nil if none were sent
	switchTo string            // arithmetic that the worker was last instructed to switch to

	mu       sync.Mutex
	outbox   []any         // messages to send, in order; at most a handful
	nextView *preparedView // encoded view to send after the outbox; may be nil
	closed   bool
	err      error         // the RPC's result once closed is set
	wake     chan struct{} // signals the sending goroutine
}

func newSession(h membership.Hello) *session {
	return &session{hello: h, wake: make(chan struct{}, 1)}
}

// update runs change under the lock, unless the session is closed, and wakes the sender.
func (s *session) update(change func()) {
	s.mu.Lock()
	if !s.closed {
		change()
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *session) send(m *mppb.ToWorker) { s.update(func() { s.outbox = append(s.outbox, m) }) }

// sendView queues a view, replacing any that has not been sent yet.
func (s *session) sendView(p *preparedView) { s.update(func() { s.nextView = p }) }

// end makes the RPC return err once the outbox has been sent.
func (s *session) end(err error) {
	s.update(func() {
		s.closed = true
		s.err = err
	})
}

// refuse ends the session with a Refusal.
func (s *session) refuse(r *membership.Refusal) {
	s.update(func() {
		s.outbox = append(s.outbox, &mppb.ToWorker{Message: &mppb.ToWorker_Refusal{Refusal: fromRefusal(r)}})
		s.closed = true
	})
}

// drainOutbox removes and returns the queued messages, and reports whether the session is closed.
func (s *session) drainOutbox() (messages []any, closed bool, closeErr error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	messages = s.outbox
	s.outbox = nil
	if s.nextView != nil && !s.closed {
		messages = append(messages, s.nextView)
		s.nextView = nil
	}
	return messages, s.closed, s.err
}

// Session serves a worker's stream for as long as the worker is connected to this leader. It sends
// the queued messages, heartbeats and, with TLS (Config.Trust), the list of revoked tokens, and
// ends the session if the worker's own token is revoked.
func (c *controlService) Session(stream mppb.Control_SessionServer) error {
	loop := c.leading.Load()
	if loop == nil {
		return c.notLeader()
	}
	hello := make(chan *session, 1)
	recvErr := make(chan error, 1)
	ctx := stream.Context()
	c.background.Go(func() { recvErr <- c.receive(ctx, loop, stream, hello) }) // exits at the latest when this RPC returns
	helloTimeout := time.NewTimer(3 * max(c.cfg.FailAfter, time.Second))
	defer helloTimeout.Stop()
	var s *session
	select {
	case s = <-hello:
	case err := <-recvErr:
		return err
	case <-helloTimeout.C:
		return status.Error(codes.DeadlineExceeded, "the session did not start with a Hello message")
	case <-loop.ended:
		return c.notLeader()
	}

	// Send heartbeats: a worker that receives none tries another coordinator.
	heartbeat := time.NewTicker(c.timeouts.FailAfter / 3)
	defer heartbeat.Stop()
	lastView := uint64(0) // number of the view that was sent last
	caller := client.CallerFromContext(ctx)
	var revoked <-chan struct{} // signals a change of the revocation list; nil until the Welcome
	for {
		select {
		case <-s.wake:
			messages, closed, closeErr := s.drainOutbox()
			for _, o := range messages {
				var err error
				switch m := o.(type) {
				case *mppb.ToWorker:
					if err = stream.Send(m); err == nil && m.GetWelcome() != nil && c.cfg.Trust != nil {
						revoked = c.cfg.Trust.Revoked.Changed()
						err = stream.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Revoked{Revoked: c.revocations()}})
					}
				case *preparedView:
					err = m.sendTo(stream, lastView)
					lastView = m.view.Number
				}
				if err != nil {
					return err
				}
			}
			if closed {
				return closeErr
			}
		case <-revoked:
			revoked = c.cfg.Trust.Revoked.Changed()
			if refusal := c.checkRevoked(caller); refusal != nil {
				s.refuse(refusal)
			} else if err := stream.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Revoked{Revoked: c.revocations()}}); err != nil {
				return err
			}
		case <-heartbeat.C:
			if err := stream.Send(&mppb.ToWorker{}); err != nil {
				return err
			}
		case err := <-recvErr:
			return err
		case <-loop.ended:
			return c.notLeader()
		}
	}
}

// receive posts a worker's messages to the leader loop, from the Hello to the end of the stream. It
// passes the new session to hello, delivers replies to the channels in session.probes, and returns
// the error that ended the stream.
func (c *controlService) receive(ctx context.Context, loop *leaderLoop, stream mppb.Control_SessionServer, hello chan<- *session) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	h := first.GetHello()
	if h == nil {
		return status.Error(codes.InvalidArgument, "the session did not start with a Hello message")
	}
	s := newSession(toHello(h))
	s.credential = h.Pass
	s.capabilities = membership.Capabilities{
		Prepares: h.Prepares, Arithmetics: h.Arithmetics, TestVector: h.TestVector, Libtorch: h.Libtorch,
		JobKey: h.JobKey, ThenShare: h.ThenShare, ExpectedWorkers: int(h.ExpectedWorkers),
	}
	hello <- s
	if refusal := c.checkHello(ctx, h); refusal != nil {
		s.refuse(refusal)
		return c.discardUntilClosed(stream)
	}
	if err := loop.post(ctx, s); err != nil {
		return c.notLeader()
	}
	for {
		m, err := stream.Recv()
		at := c.elapsed()
		if err == nil {
			err = sanitizeStatus(m)
		}
		if err != nil {
			reason := disconnectReason(err)
			if c.checkRevoked(client.CallerFromContext(ctx)) != nil {
				reason = membership.TokenRevoked
			}
			loop.post(context.Background(), disconnected{s, at, reason}) // fails only if the loop has exited
			return err
		}
		if replies, ok := s.probes.LoadAndDelete(m.GetProbed().GetId()); ok {
			replies.(chan *mppb.ProbeReply) <- m.GetProbed()
		}
		st := m.GetStatus()
		if st == nil {
			continue
		}
		err = loop.post(ctx, statusReceived{session: s, at: at, status: toStatus(c.withoutForeignJob(st))})
		if errors.Is(err, errLeadershipLost) {
			return c.notLeader()
		}
	}
}

// withoutForeignJob returns st or, if its unique ID differs from that of the job of the same name
// in the replicated state (c.fsm), a copy without the job-specific fields. Such a job belongs to
// another cluster, as after the coordinators lost their state.
func (c *Coordinator) withoutForeignJob(st *mppb.Status) *mppb.Status {
	foreign := false
	c.fsm.read(func(s *membership.State) {
		j := s.Job(st.Job)
		foreign = j != nil && st.JobUid != "" && st.JobUid != j.UID()
	})
	if !foreign {
		return st
	}
	idle := &mppb.Status{Phase: mppb.Phase_READY, Progress: st.Progress, Leaving: st.Leaving, Prepared: st.Prepared}
	if st.Fault.GetKind() == "local" { // a fault of the worker itself, whatever its job
		idle.Fault = st.Fault
	}
	return idle
}

// discardUntilClosed discards messages until the worker has read its refusal and disconnected.
func (c *controlService) discardUntilClosed(stream mppb.Control_SessionServer) error {
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}

// disconnectReason describes the error that ended a stream.
func disconnectReason(err error) string {
	switch {
	case err == io.EOF:
		return "session closed"
	case status.Code(err) == codes.Canceled, status.Code(err) == codes.Unavailable:
		return "connection reset"
	}
	return status.Convert(err).Message()
}

// Limits on a worker's messages.
const (
	maxHelloText = 1024 // bytes in a text field of a Hello
	maxLedger    = 4096 // ledger entries, or reports on prefetched jobs, in a status
)

// checkHello rejects a Hello with an invalid token or oversized fields, before it reaches the raft
// log.
func (c *controlService) checkHello(ctx context.Context, h *mppb.Hello) *membership.Refusal {
	token := h.Token
	if token == "" {
		token = tokenFromContext(ctx)
	}
	if err := c.checkToken(ctx, token); err != nil {
		text, advice, _ := strings.Cut(err.Error(), ": ")
		return &membership.Refusal{Kind: membership.RefuseConfiguration, Text: text, Advice: advice}
	}
	d := h.Data
	fields := []string{
		h.Version, h.Host, h.Machine, h.Device, h.Address, h.Name, h.Processor, h.TestVector, h.Libtorch,
		strings.Join(h.Arithmetics, ","), d.GetExtraSha256(), d.GetTrainSha256(), d.GetValSha256(), d.GetDirectory(),
	}
	for _, text := range fields {
		if len(text) > maxHelloText {
			return &membership.Refusal{
				Kind:   membership.RefuseConfiguration,
				Text:   fmt.Sprintf("the Hello message has a field of %d bytes; the limit is %d", len(text), maxHelloText),
				Advice: "give the worker a shorter --name, or a shorter path as --data",
			}
		}
	}
	return nil
}

// sanitizeStatus rejects malformed messages and replaces non-finite numbers with 0.
func sanitizeStatus(m *mppb.FromWorker) error {
	st := m.GetStatus()
	switch {
	case m.GetHello() != nil:
		return status.Error(codes.InvalidArgument, "duplicate Hello message")
	case len(st.GetLedger()) > maxLedger:
		return status.Errorf(codes.InvalidArgument, "too many ledger entries in one status: %d", len(st.Ledger))
	case len(st.GetPrepared()) > maxLedger:
		return status.Errorf(codes.InvalidArgument, "too many prepared jobs in one status: %d", len(st.Prepared))
	case st == nil:
		return nil
	}
	// The raft log is JSON, which cannot encode NaN or infinity.
	for _, x := range []*float64{&st.ShardSeconds, &st.StepSeconds, &st.ImagesPerSecond, &st.ArrivalSkew, &st.InboundDelay} {
		zeroIfNonFinite(x)
	}
	if t := st.StepTime; t != nil {
		for _, x := range []*float64{&t.Data, &t.Compute, &t.Communication, &t.Stragglers} {
			zeroIfNonFinite(x)
		}
	}
	if o := st.Outcome; o != nil {
		zeroIfNonFinite(&o.BestTop1)
		zeroIfNonFinite(&o.BestTop5)
	}
	return nil
}

func zeroIfNonFinite(x *float64) {
	if math.IsNaN(*x) || math.IsInf(*x, 0) {
		*x = 0
	}
}

// tokenFromContext returns the token in an incoming call's metadata.
func tokenFromContext(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, client.TokenKey); len(v) == 1 {
		return v[0]
	}
	return ""
}
