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

// session is one worker's stream. Two goroutines serve it: one receives and posts to the leader loop; the other, the call's
// own, sends what the loop put in the outbox. The loop waits for neither.
type session struct {
	hello membership.Hello
	offer membership.Offer
	pass  string // of hello.Previous

	probes sync.Map // channels for the worker's replies, by request ID

	// Of the loop.
	worker uint64 // 0: not welcome yet
	number uint64 // of the session, as membership counts
	view   uint64 // number of the view it was sent last
	job    string // of that view
	lost   string // why the stream ended, once it has

	needs    []membership.Need // that it was sent last; nil: none were
	switchTo string

	mu     sync.Mutex
	orders []any // messages to send, in order; at most a handful
	next   *prepared
	over   bool
	why    error // with over: what the call returns
	wake   chan struct{}
}

func newSession(h membership.Hello) *session {
	return &session{hello: h, wake: make(chan struct{}, 1)}
}

func (s *session) put(change func()) {
	s.mu.Lock()
	if !s.over {
		change()
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *session) send(m *mppb.ToWorker) { s.put(func() { s.orders = append(s.orders, m) }) }

// sendView sends a view, in place of one that has not been sent yet.
func (s *session) sendView(p *prepared) { s.put(func() { s.next = p }) }

// end makes the call return err after what is in the outbox.
func (s *session) end(err error) { s.put(func() { s.over, s.why = true, err }) }

// refuse ends the session with a Refusal.
func (s *session) refuse(r *membership.Refusal) {
	s.put(func() {
		s.orders = append(s.orders, &mppb.ToWorker{Message: &mppb.ToWorker_Refusal{Refusal: fromRefusal(r)}})
		s.over = true
	})
}

// take empties the outbox.
func (s *session) take() (orders []any, over bool, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	orders, s.orders = s.orders, nil
	if s.next != nil && !s.over {
		orders = append(orders, s.next)
		s.next = nil
	}
	return orders, s.over, s.why
}

// Session is the RPC: a worker's whole membership.
func (c *control) Session(stream mppb.Control_SessionServer) error {
	r := c.leading.Load()
	if r == nil {
		return c.notLeader()
	}
	hello := make(chan *session, 1)
	broken := make(chan error, 1)
	ctx := stream.Context()
	c.background.Go(func() { broken <- c.receive(ctx, r, stream, hello) }) // ends when this call has returned, at the latest
	patience := time.NewTimer(3 * max(c.cfg.FailAfter, time.Second))
	defer patience.Stop()
	var s *session
	select {
	case s = <-hello:
	case err := <-broken:
		return err
	case <-patience.C:
		return status.Error(codes.DeadlineExceeded, "the session did not start with a Hello message")
	case <-r.ended:
		return c.notLeader()
	}
	// A worker whose coordinator is silent looks for another: see mppb.Client.
	alive := time.NewTicker(c.times.FailAfter / 3)
	defer alive.Stop()
	had := uint64(0) // number of the view that was sent last
	who := client.CallerOf(ctx)
	var revoked <-chan struct{} // nil: the worker is not welcome yet
	for {
		select {
		case <-s.wake:
			orders, over, why := s.take()
			for _, o := range orders {
				var err error
				switch m := o.(type) {
				case *mppb.ToWorker:
					if err = stream.Send(m); err == nil && m.GetWelcome() != nil && c.cfg.Trust != nil {
						revoked = c.cfg.Trust.Revoked.Changed()
						err = stream.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Revoked{Revoked: c.revoked()}})
					}
				case *prepared:
					err = m.sendTo(stream, had)
					had = m.view.Number
				}
				if err != nil {
					return err
				}
			}
			if over {
				return why
			}
		case <-revoked:
			revoked = c.cfg.Trust.Revoked.Changed()
			if refusal := c.shutOut(who); refusal != nil {
				s.refuse(refusal)
			} else if err := stream.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Revoked{Revoked: c.revoked()}}); err != nil {
				return err
			}
		case <-alive.C:
			if err := stream.Send(&mppb.ToWorker{}); err != nil {
				return err
			}
		case err := <-broken:
			return err
		case <-r.ended:
			return c.notLeader()
		}
	}
}

// receive posts what a worker says to the loop, from Hello to the end of the stream.
func (c *control) receive(ctx context.Context, r *leaderLoop, stream mppb.Control_SessionServer, hello chan<- *session) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	h := first.GetHello()
	if h == nil {
		return status.Error(codes.InvalidArgument, "the session did not start with a Hello message")
	}
	s := newSession(toHello(h))
	s.pass, s.offer = h.Pass, membership.Offer{Prepares: h.Prepares, Arithmetics: h.Arithmetics, TestVector: h.TestVector}
	hello <- s
	if refusal := c.checkHello(ctx, h); refusal != nil {
		s.refuse(refusal)
		return c.ignore(stream)
	}
	if err := r.post(ctx, s); err != nil {
		return c.notLeader()
	}
	for {
		m, err := stream.Recv()
		at := c.elapsed()
		if err == nil {
			err = checkStatus(m)
		}
		if err != nil {
			why := whyGone(err)
			if c.shutOut(client.CallerOf(ctx)) != nil {
				why = membership.TokenRevoked
			}
			r.post(context.Background(), gone{s, at, why}) // the loop takes it, or has ended
			return err
		}
		if replies, ok := s.probes.LoadAndDelete(m.GetProbed().GetId()); ok {
			replies.(chan *mppb.ProbeReply) <- m.GetProbed()
		}
		st := m.GetStatus()
		if st == nil {
			continue
		}
		if err := r.post(ctx, heard{s, at, toStatus(c.withoutForeignJob(st))}); err != nil && errors.Is(err, errEnded) {
			return c.notLeader()
		}
	}
}

// withoutForeignJob removes from a status what is about another cluster's job of the same name, as after the coordinators lost their state.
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
	if st.Fault.GetKind() == "local" {
		idle.Fault = st.Fault
	}
	return idle
}

// ignore reads on until the worker has read its refusal and gone.
func (c *control) ignore(stream mppb.Control_SessionServer) error {
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
}

// whyGone is the end of a stream in words.
func whyGone(err error) string {
	switch {
	case err == io.EOF:
		return "session closed"
	case status.Code(err) == codes.Canceled, status.Code(err) == codes.Unavailable:
		return "connection reset"
	}
	return status.Convert(err).Message()
}

const (
	maxHelloText = 1024
	maxLedger    = 4096
)

// checkHello refuses what need not go through the log.
func (c *control) checkHello(ctx context.Context, h *mppb.Hello) *membership.Refusal {
	shown := h.Token
	if shown == "" {
		shown = tokenOf(ctx)
	}
	if err := c.checkToken(ctx, shown); err != nil {
		text, advice, _ := strings.Cut(err.Error(), ": ")
		return &membership.Refusal{Kind: membership.Configuration, Text: text, Advice: advice}
	}
	d := h.Data
	for _, text := range []string{h.Version, h.Host, h.Machine, h.Device, h.Address, h.UnixSocket, h.Name, h.Processor, h.TestVector, strings.Join(h.Arithmetics, ","), d.GetExtraSha256(), d.GetTrainSha256(), d.GetValSha256(), d.GetDirectory()} {
		if len(text) > maxHelloText {
			return &membership.Refusal{Kind: membership.Configuration, Text: fmt.Sprintf("the Hello message has a field of %d bytes; the limit is %d", len(text), maxHelloText), Advice: "run the same version of mp on all machines"}
		}
	}
	return nil
}

// checkStatus refuses what no worker says.
func checkStatus(m *mppb.FromWorker) error {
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
	// What cannot be written in JSON cannot go through the log.
	for _, x := range []*float64{&st.ShardSeconds, &st.StepSeconds, &st.ImagesPerSecond, &st.ArrivalSkew, &st.InboundDelay} {
		finite(x)
	}
	if t := st.StepTime; t != nil {
		for _, x := range []*float64{&t.Data, &t.Compute, &t.Communication, &t.Stragglers} {
			finite(x)
		}
	}
	if o := st.Outcome; o != nil {
		finite(&o.BestTop1)
		finite(&o.BestTop5)
	}
	return nil
}

func finite(x *float64) {
	if math.IsNaN(*x) || math.IsInf(*x, 0) {
		*x = 0
	}
}

// tokenOf is the token in a call's metadata.
func tokenOf(ctx context.Context) string {
	if v := metadata.ValueFromIncomingContext(ctx, client.TokenKey); len(v) == 1 {
		return v[0]
	}
	return ""
}
