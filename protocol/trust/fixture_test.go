package trust

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// fakeClock is a clock that tests advance manually.
type fakeClock struct {
	mu sync.Mutex
	t  time.Time
}

func newFakeClock() *fakeClock { return &fakeClock{t: time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)} }

func (c *fakeClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.t
}

func (c *fakeClock) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.t = c.t.Add(d)
}

const secret = "a secret of the tests, long enough"

// testTimeout bounds operations that would otherwise hang.
const testTimeout = 5 * time.Minute

// authorityCache maps secrets to authorities. Key derivation would otherwise dominate the test
// time.
var authorityCache sync.Map

// testAuthority returns the CA for a secret, with the given clock.
func testAuthority(t *testing.T, secret string, c *fakeClock) *Authority {
	t.Helper()
	cached, ok := authorityCache.Load(secret)
	if !ok {
		a, err := NewAuthority(secret, c.now)
		if err != nil {
			t.Fatal(err)
		}
		cached, _ = authorityCache.LoadOrStore(secret, a)
	}
	a := *cached.(*Authority)
	a.now = c.now
	return &a
}

func testIdentity(t *testing.T, a *Authority, role Role) *Identity {
	t.Helper()
	i, err := a.Identity(Principal{Role: role, Name: "test"})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// testServer is a TLS server that writes "hello" to accepted peers and serves join requests.
type testServer struct {
	address string
	results chan error // outcome of each connection's handshake or join
}

func startServer(t *testing.T, config *tls.Config, signer *Signer) *testServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &testServer{l.Addr().String(), make(chan error, 1000)}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			raw, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				conn := tls.Server(raw, config)
				defer conn.Close()
				conn.SetDeadline(time.Now().Add(testTimeout))
				err := conn.HandshakeContext(context.Background())
				switch {
				case err != nil:
				case IsJoin(conn.ConnectionState()):
					_, err = signer.Serve(conn)
				default:
					_, err = io.WriteString(conn, "hello")
				}
				s.results <- err
			})
		}
	})
	t.Cleanup(func() { l.Close(); wg.Wait() })
	return s
}

// connect dials the server, reads its greeting and returns the errors of both sides.
func (s *testServer) connect(t *testing.T, dial Dialer) (clientErr, serverErr error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conn, err := dial(ctx, s.address)
	if err != nil {
		return err, <-s.results
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testTimeout))
	_, err = io.ReadFull(conn, make([]byte, 5))
	return err, <-s.results
}

// newJoiner returns a Joiner that presents token to s.
func newJoiner(s *testServer, token Token, c *fakeClock) Joiner {
	return Joiner{Token: token, Name: "joiner", Addresses: []string{s.address}, Dial: DialTCP, Now: c.now}
}
