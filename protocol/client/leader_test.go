package client

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// fakeCoordinator is a gRPC server whose handlers the test supplies.
type fakeCoordinator struct {
	mppb.UnimplementedClusterServer
	mppb.UnimplementedControlServer
	address string
	status  func(context.Context) (*mppb.ClusterStatus, error)
	session func(mppb.Control_SessionServer) error
	getFile func(*mppb.FileName, mppb.Cluster_GetFileServer) error
	server  *grpc.Server
}

func (n *fakeCoordinator) Status(ctx context.Context, _ *mppb.StatusRequest) (*mppb.ClusterStatus, error) {
	return n.status(ctx)
}
func (n *fakeCoordinator) Session(s mppb.Control_SessionServer) error { return n.session(s) }
func (n *fakeCoordinator) GetFile(f *mppb.FileName, s mppb.Cluster_GetFileServer) error {
	return n.getFile(f, s)
}

func startCoordinator(t *testing.T, n *fakeCoordinator, options ...grpc.ServerOption) *fakeCoordinator {
	t.Helper()
	l := testutil.Listen(t)
	n.address = l.Addr().String()
	n.server = grpc.NewServer(options...)
	mppb.RegisterClusterServer(n.server, n)
	mppb.RegisterControlServer(n.server, n)
	done := make(chan struct{})
	go func() { defer close(done); n.server.Serve(l) }()
	t.Cleanup(func() { n.server.Stop(); <-done })
	return n
}

// testTimeout bounds calls that would otherwise hang.
const testTimeout = 5 * time.Minute

func newTestClient(t *testing.T, addresses ...string) *Client {
	t.Helper()
	return newTestClientWithTimeout(t, 200*time.Millisecond, addresses...)
}

// newTestClientWithTimeout returns a client with the given FailAfter.
func newTestClientWithTimeout(t *testing.T, timeout time.Duration, addresses ...string) *Client {
	t.Helper()
	c, err := NewClient(ClientConfig{Addresses: addresses, FailAfter: timeout, Token: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func getStatus(ctx context.Context, c *Client) (s *mppb.ClusterStatus, err error) {
	err = c.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		s, err = mppb.NewClusterClient(conn).Status(ctx, &mppb.StatusRequest{})
		return err
	})
	return s, err
}

func timeoutContext(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestDoFollowsTheLeader(t *testing.T) {
	leader := startCoordinator(t, &fakeCoordinator{status: func(ctx context.Context) (*mppb.ClusterStatus, error) {
		if got := metadata.ValueFromIncomingContext(ctx, TokenKey); len(got) != 1 || got[0] != "secret" {
			t.Errorf("got token %q, want secret", got)
		}
		return &mppb.ClusterStatus{Leader: "b"}, nil
	}})
	follower := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		return nil, NotLeader(&mppb.Leader{Id: "b", Address: leader.address})
	}})
	s, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, testutil.FreeAddress(t), follower.address))
	if err != nil || s.Leader != "b" {
		t.Fatalf("got %v, %v; want the leader's response", s, err)
	}
}

func TestDoWaitsForALeader(t *testing.T) {
	var calls atomic.Int32
	n := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		if calls.Add(1) < 4 {
			return nil, NotLeader(&mppb.Leader{})
		}
		return &mppb.ClusterStatus{}, nil
	}})
	if _, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, n.address)); err != nil {
		t.Fatal(err)
	}
}

// If a leader hint is unreachable, the client falls back to the configured addresses.
func TestDoIgnoresUnreachableLeaderHint(t *testing.T) {
	unreachable := testutil.FreeAddress(t)
	var calls atomic.Int32
	n := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		if calls.Add(1) < 3 {
			return nil, NotLeader(&mppb.Leader{Id: "x", Address: unreachable})
		}
		return &mppb.ClusterStatus{}, nil
	}})
	if _, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, n.address)); err != nil {
		t.Fatal(err)
	}
}

func TestDoReturnsOtherErrors(t *testing.T) {
	n := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		return nil, status.Error(codes.NotFound, "no such job")
	}})
	_, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, n.address))
	if status.Code(err) != codes.NotFound {
		t.Fatalf("got %v, want NOT_FOUND", err)
	}
}

// Messages above MaxMessageBytes fail in both directions and are not retried.
func TestOversizedMessageIsRejected(t *testing.T) {
	calls := 0
	n := startCoordinator(t, &fakeCoordinator{status: func(context.Context) (*mppb.ClusterStatus, error) {
		calls++
		return &mppb.ClusterStatus{Leader: strings.Repeat("x", mppb.MaxMessageBytes+1)}, nil
	}})
	_, recvErr := getStatus(timeoutContext(t, testTimeout), newTestClient(t, n.address))
	sendErr := newTestClient(t, n.address).Do(timeoutContext(t, testTimeout), func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := mppb.NewClusterClient(conn).Submit(ctx, &mppb.SubmitRequest{Spec: make([]byte, mppb.MaxMessageBytes+1)})
		return err
	})
	for _, err := range []error{recvErr, sendErr} {
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "exceeds the limit of 4194304 bytes") {
			t.Errorf("got %v, want RESOURCE_EXHAUSTED and the limit", err)
		}
	}
	if calls != 1 {
		t.Errorf("got %d calls, want 1", calls)
	}
}

func TestDoReportsUnreachableAddresses(t *testing.T) {
	t.Parallel() // it waits until the deadline
	a, b := testutil.FreeAddress(t), testutil.FreeAddress(t)
	_, err := getStatus(timeoutContext(t, 3*time.Second), newTestClient(t, a, b))
	want := "cannot reach a coordinator at " + a + " (connection refused) or at " + b + " (connection refused); is `mp coordinator` running there?"
	if err == nil || err.Error() != want {
		t.Fatalf("got  %v\nwant %s", err, want)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v does not wrap context.DeadlineExceeded", err)
	}
}

func TestDoDetectsOtherProtocols(t *testing.T) {
	for _, c := range []struct{ greeting, want string }{
		{"HTTP/1.1 400 Bad Request\r\n\r\n", "it is an HTTP server"},
		{"\x15\x03\x01\x00\x02\x02\x46", "it requires TLS"},
		{"SSH-2.0-OpenSSH_9.2\r\n", `unexpected response "SSH-2.0-OpenSSH_9.2\r\n"`},
	} {
		l := testutil.Listen(t)
		defer l.Close()
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				io.WriteString(conn, c.greeting)
				io.ReadFull(conn, make([]byte, 24)) // read the HTTP/2 preface, so that Close sends no RST
				conn.Close()
			}
		}()
		_, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, l.Addr().String()))
		if !errors.Is(err, ErrNotCoordinator) || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), l.Addr().String()) {
			t.Errorf("%q: got %v, want ErrForeign with %q", c.greeting, err, c.want)
		}
	}
}

func TestDoDetectsOtherGRPCService(t *testing.T) {
	l := testutil.Listen(t)
	s := grpc.NewServer()
	done := make(chan struct{})
	go func() { defer close(done); s.Serve(l) }()
	defer func() { s.Stop(); <-done }()
	_, err := getStatus(timeoutContext(t, testTimeout), newTestClient(t, l.Addr().String()))
	if !errors.Is(err, ErrNotCoordinator) {
		t.Fatalf("got %v, want ErrForeign", err)
	}
}

// A session fails when a suspended or dead coordinator stops sending heartbeats.
func TestSessionFailsWithoutHeartbeats(t *testing.T) {
	t.Parallel() // it waits
	const failAfter = time.Second
	n := startCoordinator(t, &fakeCoordinator{session: func(s mppb.Control_SessionServer) error {
		s.Send(&mppb.ToWorker{Message: &mppb.ToWorker_Welcome{Welcome: &mppb.Welcome{Worker: 7, FailAfterMs: uint32(failAfter.Milliseconds())}}})
		beat := time.NewTicker(failAfter / 4)
		defer beat.Stop()
		for range 8 { // heartbeats, which the client filters out
			<-beat.C
			s.Send(&mppb.ToWorker{})
		}
		s.Send(&mppb.ToWorker{Message: &mppb.ToWorker_View{View: &mppb.View{Number: 1}}})
		<-s.Context().Done()
		return nil
	}})
	var got []string
	var last time.Time
	var timeout time.Duration
	err := newTestClient(t, n.address).Do(timeoutContext(t, testTimeout), func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := mppb.NewControlClient(conn).Session(ctx)
		if err != nil {
			return err
		}
		for {
			m, err := stream.Recv()
			if err != nil {
				timeout = time.Since(last)
				got = append(got, status.Code(err).String())
				return io.EOF // do not retry
			}
			last = time.Now()
			switch {
			case m.GetWelcome() != nil:
				got = append(got, "welcome")
			case m.GetView() != nil:
				got = append(got, "view")
			default:
				got = append(got, "nothing")
			}
		}
	})
	if want := "welcome view Unavailable"; err != io.EOF || strings.Join(got, " ") != want {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	if timeout < failAfter/2 {
		t.Errorf("timed out after %s, want %s", timeout, failAfter)
	}
}

// An interrupted download resumes, and a corrupted one leaves no file.
func TestDownload(t *testing.T) {
	content := bytes.Repeat([]byte("0123456789"), 300_000)
	state := &mppb.FileState{Job: "job-1", Path: "a/b", Size: uint64(len(content)), Sha256: sha256Hex(content)}
	var offsets []uint64
	corrupt := false
	n := startCoordinator(t, &fakeCoordinator{getFile: func(f *mppb.FileName, s mppb.Cluster_GetFileServer) error {
		offsets = append(offsets, f.Offset)
		for at := f.Offset; at < state.Size; {
			data := content[at:min(at+mppb.PartBytes, state.Size)]
			part := &mppb.FilePart{Offset: at, Data: data, Crc32C: Checksum(data)}
			if at == f.Offset {
				part.File = state
			}
			if corrupt {
				part.Crc32C++
			}
			if err := s.Send(part); err != nil {
				return err
			}
			if at += uint64(len(data)); len(offsets) == 1 {
				return status.Error(codes.Unavailable, "broken")
			}
		}
		return nil
	}})
	to := filepath.Join(t.TempDir(), "b")
	c := newTestClient(t, n.address)
	if _, err := c.Download(timeoutContext(t, testTimeout), &mppb.FileName{Job: "job-1", Path: "a/b"}, to); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(to)
	if err != nil || !bytes.Equal(got, content) {
		t.Fatalf("got %d bytes, %v; want %d", len(got), err, len(content))
	}
	if len(offsets) != 2 || offsets[1] != mppb.PartBytes {
		t.Errorf("requested offsets %v, want 0 and %d", offsets, mppb.PartBytes)
	}
	corrupt = true
	if _, err := c.Download(timeoutContext(t, testTimeout), &mppb.FileName{Job: "job-1", Path: "a/b"}, to+"2"); !errors.Is(err, errCorrupted) {
		t.Errorf("got %v, want errCorrupted", err)
	}
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(to), ".*")); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func sha256Hex(b []byte) string {
	h := sha256.Sum256(b)
	return hex.EncodeToString(h[:])
}
