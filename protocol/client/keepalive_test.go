package client

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// pausableProxy is a TCP proxy that can stop forwarding while its connections stay open. This
// simulates a frozen process or a host that lost power.
type pausableProxy struct {
	address string
	mu      sync.Mutex // held to pause forwarding
}

func startProxy(t *testing.T, to string) *pausableProxy {
	t.Helper()
	l := testutil.Listen(t)
	r := &pausableProxy{address: l.Addr().String()}
	var wg sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})
	forward := func(from, to net.Conn) {
		defer from.Close()
		defer to.Close()
		b := make([]byte, 32<<10)
		for {
			n, err := from.Read(b)
			r.mu.Lock()
			if err == nil {
				_, err = to.Write(b[:n])
			}
			r.mu.Unlock()
			if err != nil {
				return
			}
		}
	}
	wg.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				return
			}
			wg.Go(func() { forward(in, out) })
			wg.Go(func() { forward(out, in) })
		}
	})
	return r
}

// Unary and streaming calls to a frozen coordinator fail over. Calls that are merely slow do not.
func TestCallFailsOverFromFrozenCoordinator(t *testing.T) {
	t.Parallel() // it waits
	const interval = 500 * time.Millisecond
	entered, release := make(chan string, 16), make(chan struct{})
	startBlocking := func(who string, wait <-chan struct{}) *fakeCoordinator {
		return startCoordinator(t, &fakeCoordinator{
			status: func(ctx context.Context) (*mppb.ClusterStatus, error) {
				entered <- who
				select {
				case <-wait:
				case <-ctx.Done():
				}
				return &mppb.ClusterStatus{Leader: who}, ctx.Err()
			},
			getFile: func(_ *mppb.FileName, s mppb.Cluster_GetFileServer) error {
				entered <- who
				select {
				case <-wait:
				case <-s.Context().Done():
				}
				return s.Send(&mppb.FilePart{Data: []byte(who)})
			},
		})
	}
	done := make(chan struct{})
	close(done)
	proxy := startProxy(t, startBlocking("first", release).address)
	other := startBlocking("other", done)
	calls := map[string]func(context.Context, *Client) (string, error){
		"unary": func(ctx context.Context, c *Client) (string, error) {
			s, err := getStatus(ctx, c)
			return s.GetLeader(), err
		},
		"stream": func(ctx context.Context, c *Client) (who string, err error) {
			err = c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
				s, err := mppb.NewClusterClient(conn).GetFile(ctx, &mppb.FileName{})
				if err != nil {
					return err
				}
				p, err := s.Recv()
				who = string(p.GetData())
				return err
			})
			return who, err
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			c := newTestClientWithTimeout(t, interval, proxy.address, other.address)
			type result struct {
				who string
				err error
			}
			got := make(chan result, 1)
			go func() {
				who, err := call(timeoutContext(t, testTimeout), c)
				got <- result{who, err}
			}()
			if who := <-entered; who != "first" {
				t.Fatalf("the call reached %s, want first", who)
			}
			select {
			case r := <-got:
				t.Fatalf("slow call returned early: %+v", r)
			case <-time.After(4 * interval): // failed health checks would abort the call after 2.5 intervals
			}
			proxy.mu.Lock()
			defer proxy.mu.Unlock()
			if r := <-got; r.err != nil || r.who != "other" {
				t.Fatalf("got %+v, want the other coordinator's response", r)
			}
			<-entered
		})
	}
}

// After a call to a frozen coordinator exceeds its deadline, the next call tries another one.
func TestDeadlineResetsLeader(t *testing.T) {
	ready := func(context.Context) (*mppb.ClusterStatus, error) { return &mppb.ClusterStatus{}, nil }
	proxy := startProxy(t, startCoordinator(t, &fakeCoordinator{status: ready}).address)
	other := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		return &mppb.ClusterStatus{Leader: "other"}, nil
	}})
	c := newTestClientWithTimeout(t, time.Hour, proxy.address, other.address) // health checks never start
	if _, err := getStatus(timeoutContext(t, testTimeout), c); err != nil {
		t.Fatal(err)
	}
	proxy.mu.Lock()
	defer proxy.mu.Unlock()
	if _, err := getStatus(timeoutContext(t, 100*time.Millisecond), c); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want context.DeadlineExceeded", err)
	}
	if s, err := getStatus(timeoutContext(t, testTimeout), c); err != nil || s.Leader != "other" {
		t.Fatalf("got %v, %v, want the other coordinator's response", s, err)
	}
}

// The server aborts a stream whose client stops sending or receiving.
func TestStreamTimeout(t *testing.T) {
	t.Parallel() // it waits
	const timeout = time.Second
	ended := make(chan error, 1)
	n := &fakeCoordinator{
		session: func(s mppb.Control_SessionServer) error { // represents any client-streaming call
			for {
				if _, err := s.Recv(); err != nil {
					ended <- err
					return err
				}
			}
		},
		getFile: func(_ *mppb.FileName, s mppb.Cluster_GetFileServer) error {
			for {
				if err := s.Send(&mppb.FilePart{Data: make([]byte, mppb.PartBytes)}); err != nil {
					ended <- err
					return err
				}
			}
		},
	}
	startCoordinator(t, n, NoKeepalive(), grpc.StreamInterceptor(StreamTimeout(timeout)))
	conn, err := grpc.NewClient("passthrough:///"+n.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	up, err := mppb.NewControlClient(conn).Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 8 { // slow, but within the timeout
		if err := up.Send(&mppb.FromWorker{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(timeout / 4)
	}
	select {
	case err := <-ended:
		t.Fatalf("slow client timed out: %v", err)
	default:
	}
	if err := <-ended; status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("client stopped sending: server got %v, want DEADLINE_EXCEEDED", err)
	}
	if _, err := up.Recv(); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("client got %v, want DEADLINE_EXCEEDED", err)
	}

	down, err := mppb.NewClusterClient(conn).GetFile(t.Context(), &mppb.FileName{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := down.Recv(); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("client stopped receiving: server got %v, want DEADLINE_EXCEEDED", err)
	}
	for err == nil {
		_, err = down.Recv()
	}
	if status.Code(err) != codes.DeadlineExceeded || errors.Is(err, io.EOF) {
		t.Errorf("client got %v, want DEADLINE_EXCEEDED", err)
	}
}
