package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"testing"
	"time"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
	"mp/worker/train"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// fakeCoordinator handles its n-th session with the n-th function.
type fakeCoordinator struct {
	mppb.UnimplementedControlServer
	mu       sync.Mutex
	sessions []func(*fakeStream) error
	next     int
}

// fakeStream is the coordinator's side of one session.
type fakeStream struct {
	mppb.Control_SessionServer
	hello *mppb.Hello
}

func (s *fakeCoordinator) Session(stream mppb.Control_SessionServer) error {
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	s.mu.Lock()
	n := s.next
	s.next++
	s.mu.Unlock()
	if n >= len(s.sessions) {
		<-stream.Context().Done()
		return nil
	}
	return s.sessions[n](&fakeStream{Control_SessionServer: stream, hello: m.GetHello()})
}

// welcome admits the worker with the given ID.
func (c *fakeStream) welcome(id uint64) error {
	return c.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Welcome{Welcome: &mppb.Welcome{
		Worker: id, HeartbeatMs: 10, FailAfterMs: 1000, PauseAfterMs: 50, NatsUrl: "nats://there"}}})
}

func (c *fakeStream) refuse(kind mppb.Refusal_Kind, text string) error {
	return c.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Refusal{Refusal: &mppb.Refusal{Kind: kind, Text: text, Advice: "do this"}}})
}

func (c *fakeStream) sendView(v *mppb.View) error {
	return c.Send(&mppb.ToWorker{Message: &mppb.ToWorker_View{View: v}})
}

// awaitStatus reads statuses until one matches.
func (c *fakeStream) awaitStatus(matches func(*mppb.Status) bool) (*mppb.Status, error) {
	for {
		m, err := c.Recv()
		if err != nil {
			return nil, err
		}
		if s := m.GetStatus(); matches(s) {
			return s, nil
		}
	}
}

// serveFakeCoordinator runs a fakeCoordinator until the end of the test, and returns its address.
func serveFakeCoordinator(t *testing.T, sessions ...func(*fakeStream) error) string {
	t.Helper()
	l := testutil.Listen(t)
	server := grpc.NewServer()
	mppb.RegisterControlServer(server, &fakeCoordinator{sessions: sessions})
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		<-served
	})
	return l.Addr().String()
}

// startSession runs a session against a fakeCoordinator in the background. ended delivers its
// result.
func startSession(t *testing.T, sessions ...func(*fakeStream) error) (s *session, ended chan error) {
	t.Helper()
	client, err := client.NewClient(client.ClientConfig{Addresses: []string{serveFakeCoordinator(t, sessions...)}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	s = newSession(client, &mppb.Hello{Protocol: mppb.Protocol, Name: "worker 1"}, slog.New(slog.DiscardHandler))
	ended = make(chan error, 1)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		ended <- s.run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-finished
		client.Close()
	})
	return s, ended
}

// awaitResult waits up to a minute for a result from ended.
func awaitResult(t *testing.T, ended chan error) error {
	t.Helper()
	select {
	case err := <-ended:
		return err
	case <-time.After(time.Minute):
		t.Fatal("the session did not end")
		return nil
	}
}

func TestRefusalsEndASession(t *testing.T) {
	for _, c := range []struct {
		kind mppb.Refusal_Kind
		want error
	}{
		{mppb.Refusal_CONFIGURATION, ErrRefused}, {mppb.Refusal_DRAINED, ErrDrained}, {mppb.Refusal_FINISHED, errFinished},
	} {
		t.Run(c.kind.String(), func(t *testing.T) {
			_, ended := startSession(t, func(o *fakeStream) error { return o.refuse(c.kind, "no") })
			if err := awaitResult(t, ended); !errors.Is(err, c.want) {
				t.Errorf("at Hello: got %v, want %v", err, c.want)
			}
			s, ended := startSession(t, func(o *fakeStream) error {
				if err := o.welcome(5); err != nil {
					return err
				}
				return o.refuse(c.kind, "no")
			})
			if err := awaitResult(t, ended); !errors.Is(err, c.want) {
				t.Errorf("later: got %v, want %v", err, c.want)
			}
			if _, open := <-s.assignments(); open {
				t.Error("the assignments channel is still open")
			}
		})
	}
}

// Earlier releases ask a worker of another version to retry, with a kind of refusal that no longer exists.
func TestUnknownRefusalIsFinal(t *testing.T) {
	t.Parallel()
	_, ended := startSession(t, func(o *fakeStream) error { return o.refuse(5, "version mismatch") })
	if err := awaitResult(t, ended); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v, want ErrRefused", err)
	}
}

// A failed worker reports its error before it exits, so that the cluster learns the cause
// immediately.
func TestFailureIsReported(t *testing.T) {
	received := make(chan *mppb.Fault, 1)
	s, ended := startSession(t, func(o *fakeStream) error {
		if err := o.welcome(5); err != nil {
			return err
		}
		status, err := o.awaitStatus(func(st *mppb.Status) bool { return st.GetFault() != nil })
		received <- status.GetFault()
		if err == nil {
			_, err = o.Recv()
		}
		if err != io.EOF {
			t.Errorf("after the final status: got %v, want the end of the stream", err)
		}
		return err
	})
	testutil.WaitUntil(t, "the worker joined the cluster", s.isConnected)
	reported := make(chan struct{})
	go func() {
		defer close(reported)
		s.reportFailure(t.Context(), errors.New("shard 3: no memory"))
	}()
	select {
	case <-reported:
	case <-time.After(time.Minute):
		t.Fatal("reportFailure did not return")
	}
	if f := <-received; f.GetSuspect() != 5 || f.GetKind() != "local" || f.GetText() != "shard 3: no memory" {
		t.Errorf("the coordinator received %v, want a local fault of worker 5", f)
	}
	if err := awaitResult(t, ended); !errors.Is(err, errFailed) {
		t.Errorf("the session ended with %v, want errFailed", err)
	}
}

func TestFencedWorkerRejoinsWithNewID(t *testing.T) {
	hellos := make(chan *mppb.Hello, 3)
	_, ended := startSession(t, func(o *fakeStream) error {
		hellos <- o.hello
		if err := o.welcome(5); err != nil {
			return err
		}
		return o.refuse(mppb.Refusal_FENCED, "it was silent")
	}, func(o *fakeStream) error {
		hellos <- o.hello
		if err := o.welcome(9); err != nil {
			return err
		}
		return nil // the coordinator stops
	}, func(o *fakeStream) error {
		hellos <- o.hello
		return o.refuse(mppb.Refusal_FINISHED, "done")
	})
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) {
		t.Fatal(err)
	}
	for _, want := range []uint64{0, 5, 9} {
		if h := <-hellos; h.Previous != want || h.Name != "worker 1" {
			t.Errorf("got Hello %v, want the previous ID %d", h, want)
		}
	}
}

func TestRejectedWorkerDelaysRetry(t *testing.T) {
	start := time.Now()
	_, ended := startSession(t,
		func(o *fakeStream) error { return o.refuse(mppb.Refusal_FENCED, "it still has a session") },
		func(o *fakeStream) error { return o.refuse(mppb.Refusal_FINISHED, "done") })
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) || time.Since(start) < rejoinDelay {
		t.Errorf("it ended after %s with %v, want a second Hello after a pause", time.Since(start), err)
	}
}

// The coordinator sends each view as a delta against the previous one. A view can also change the
// heartbeat interval.
func TestViewDeltasAndHeartbeatInterval(t *testing.T) {
	first := &mppb.View{Number: 7, Job: "job-1", Spec: []byte("{}"), Members: []*mppb.Member{{Worker: 3, Name: "c"}, {Worker: 5, Name: "e"}}}
	next := &mppb.View{Number: 8, Job: "job-1", Spec: []byte("{}"), HeartbeatMs: 5, Members: []*mppb.Member{{Worker: 5, Name: "e"}}}
	taken, heartbeats := make(chan struct{}), make(chan error, 1)
	s, ended := startSession(t, func(o *fakeStream) error {
		const hour = 3_600_000
		welcome := &mppb.ToWorker{Message: &mppb.ToWorker_Welcome{Welcome: &mppb.Welcome{Worker: 5, HeartbeatMs: hour, FailAfterMs: hour}}}
		if err := errors.Join(o.Send(welcome), o.sendView(first)); err != nil {
			return err
		}
		<-taken
		if err := o.sendView(next.DeltaFrom(first)); err != nil {
			return err
		}
		statuses := 0
		_, err := o.awaitStatus(func(*mppb.Status) bool { statuses++; return statuses == 20 })
		heartbeats <- err
		<-taken
		return o.sendView((&mppb.View{Number: 10}).DeltaFrom(&mppb.View{Number: 9})) // a delta against a view that the worker never received
	}, func(o *fakeStream) error { return o.refuse(mppb.Refusal_FINISHED, "done") })
	if o := <-s.assignments(); o.view.Number != 7 || o.rank != 1 {
		t.Errorf("got rank %d of %v", o.rank, o.view)
	}
	s.updateStatus(func(st *mppb.Status) { st.View = 7 })
	taken <- struct{}{}
	if o := <-s.assignments(); o.rank != 0 || !proto.Equal(o.view, next) {
		t.Errorf("got rank %d of %v, want %v", o.rank, o.view, next)
	}
	s.updateStatus(func(st *mppb.Status) { st.View = 8 })
	if err := <-heartbeats; err != nil {
		t.Errorf("heartbeats did not follow the view's interval: %v", err)
	}
	taken <- struct{}{}
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) {
		t.Errorf("a delta with an unknown base: got %v, want a new session", err)
	}
}

func TestViewsReachTheEngineOnce(t *testing.T) {
	v := &mppb.View{Number: 7, Members: []*mppb.Member{{Worker: 3}, {Worker: 5}}}
	next := &mppb.View{Number: 8, Members: []*mppb.Member{{Worker: 3}}}
	taken := make(chan struct{})
	s, ended := startSession(t, func(o *fakeStream) error {
		if err := errors.Join(o.welcome(5), o.sendView(v)); err != nil {
			return err
		}
		<-taken
		return nil
	}, func(o *fakeStream) error { // The worker reconnects with the same ID, and receives the same view again.
		if err := errors.Join(o.welcome(5), o.sendView(v), o.sendView(next)); err != nil {
			return err
		}
		<-taken
		return o.refuse(mppb.Refusal_FINISHED, "done")
	})
	first := <-s.assignments()
	if !proto.Equal(first.view, v) || first.rank != 1 {
		t.Errorf("got view %v and rank %d, want 7 and 1", first.view, first.rank)
	}
	taken <- struct{}{}
	if second := <-s.assignments(); second.view.GetNumber() != 8 || second.rank != -1 {
		t.Errorf("got view %v and rank %d, want 8 and none", second.view, second.rank)
	}
	taken <- struct{}{}
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) {
		t.Error(err)
	}
}

func TestReconnectResendsLedger(t *testing.T) {
	entries := func(from, to int) []train.LedgerEntry {
		var out []train.LedgerEntry
		for e := from; e < to; e++ {
			out = append(out, train.LedgerEntry{Epoch: e, From: 10 * e, To: 10*e + 10, Images: 80, Hash: uint64(e)})
		}
		return out
	}
	first, second := make(chan *mppb.Status, 1), make(chan *mppb.Status, 1)
	broken := make(chan struct{})
	s, ended := startSession(t, func(o *fakeStream) error {
		if err := o.welcome(5); err != nil {
			return err
		}
		st, err := o.awaitStatus(func(s *mppb.Status) bool { return s.Update == 20 && s.Progress >= 2 })
		first <- st
		<-broken
		return err
	}, func(o *fakeStream) error {
		if err := o.welcome(5); err != nil {
			return err
		}
		st, err := o.awaitStatus(func(s *mppb.Status) bool { return len(s.Ledger) > 2 })
		second <- st
		return errors.Join(err, o.refuse(mppb.Refusal_FINISHED, "done"))
	})
	s.reportProgress()
	s.reportProgress()
	s.updateStatus(func(st *mppb.Status) { st.Job, st.Update, st.Ledger = "j", 20, statusLedger(entries(0, 2), false) })
	if st := <-first; len(st.GetLedger()) != 2 {
		t.Errorf("got %v, want two epochs", st)
	}
	// The coordinator may miss this status.
	s.updateStatus(func(st *mppb.Status) { st.Update, st.Ledger = 40, statusLedger(entries(0, 4), false) })
	close(broken)
	if st := <-second; len(st.GetLedger()) != 4 || st.Update != 40 {
		t.Errorf("got %v, want all four epochs", st)
	}
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) {
		t.Error(err)
	}
}

func TestLongDisconnectPausesTraining(t *testing.T) {
	gone, back := make(chan struct{}), make(chan struct{})
	s, ended := startSession(t, func(o *fakeStream) error {
		if err := o.welcome(5); err != nil {
			return err
		}
		if _, err := o.awaitStatus(func(*mppb.Status) bool { return true }); err != nil {
			return err
		}
		<-gone
		return nil
	}, func(o *fakeStream) error {
		<-back
		if err := o.welcome(5); err != nil {
			return err
		}
		_, err := o.awaitStatus(func(s *mppb.Status) bool { return s.Phase == mppb.Phase_COMPUTING })
		return errors.Join(err, o.refuse(mppb.Refusal_FINISHED, "done"))
	})
	ctx := t.Context()
	s.updateStatus(func(st *mppb.Status) { st.Phase = mppb.Phase_COMPUTING })
	testutil.WaitUntil(t, "the worker joined the cluster", s.isConnected)
	if err := s.waitForCoordinator(ctx); err != nil {
		t.Fatal(err)
	}
	close(gone)
	testutil.WaitUntil(t, "the worker has lost its coordinator", func() bool { return !s.isConnected() })
	resumed := make(chan error)
	start := time.Now()
	go func() {
		for s.waitForCoordinator(ctx) == nil && time.Since(start) < 60*time.Millisecond { // steps without a coordinator
		}
		resumed <- s.waitForCoordinator(ctx) // This call blocks.
	}()
	testutil.WaitUntil(t, "the worker pauses", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.status.Phase == mppb.Phase_PAUSED
	})
	select {
	case <-resumed:
		t.Error("waitForCoordinator returned while disconnected")
	default:
	}
	close(back)
	if err := <-resumed; err != nil {
		t.Error(err)
	}
	if err := awaitResult(t, ended); !errors.Is(err, errFinished) {
		t.Error(err)
	}
}

func TestOnlyUrgentChangesAreSentImmediately(t *testing.T) {
	s := newSession(nil, &mppb.Hello{}, slog.New(slog.DiscardHandler))
	woken := func() bool {
		select {
		case <-s.wake:
			return true
		default:
			return false
		}
	}
	for _, c := range []struct {
		what   string
		change func(*mppb.Status)
		want   bool
	}{
		{"a view", func(st *mppb.Status) { st.View = 3 }, true},
		{"computing", func(st *mppb.Status) { st.Phase = mppb.Phase_COMPUTING }, true},
		{"reducing", func(st *mppb.Status) { st.Phase = mppb.Phase_REDUCING }, false},
		{"the first update of a view", func(st *mppb.Status) { st.Update = 1 }, true},
		{"a later update", func(st *mppb.Status) { st.Update = 2 }, false},
		{"an epoch's end", func(st *mppb.Status) { st.Validated = 1 }, true},
		{"a fault", func(st *mppb.Status) { st.Fault = &mppb.Fault{} }, true},
	} {
		s.updateStatus(c.change)
		if got := woken(); got != c.want {
			t.Errorf("%s: sent immediately %v, want %v", c.what, got, c.want)
		}
	}
}
