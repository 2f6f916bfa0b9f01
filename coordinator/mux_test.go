package coordinator

import (
	"bufio"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"mp/protocol/trust"
)

// newTestMux returns a running mux of node "b".
func newTestMux(t *testing.T) *mux {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := newMux(l, Config{ID: "b", Token: "secret", Version: "v1", FailAfter: 100 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)})
	done := make(chan error, 1)
	ctx, cancel := detachedContext(t)
	go func() { done <- m.run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return m
}

func dialMux(t *testing.T, m *mux) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", m.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(testTimeout))
	return c
}

func TestMuxDispatchesByProtocol(t *testing.T) {
	m := newTestMux(t)
	for _, c := range []struct {
		listener *muxListener
		begin    func(net.Conn) error
		want     string
	}{
		{m.grpc, func(c net.Conn) error { _, err := io.WriteString(c, http2Preface+"rest"); return err }, http2Preface + "rest"},
		{m.raft, func(c net.Conn) error {
			if err := m.sendHandshake(c, "b", 10*time.Second); err != nil {
				return err
			}
			_, err := io.WriteString(c, "raft")
			return err
		}, "raft"},
	} {
		conn := dialMux(t, m)
		done := make(chan error, 1)
		go func() { done <- c.begin(conn) }()
		got, err := c.listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		text := make([]byte, len(c.want))
		if _, err := io.ReadFull(got, text); err != nil || string(text) != c.want {
			t.Errorf("got %q, %v; want %q", text, err, c.want)
		}
		got.Close()
	}
}

func TestMuxRejectsInvalidHandshakes(t *testing.T) {
	t.Parallel()
	m := newTestMux(t)
	for _, c := range []struct{ id, token, version, want string }{
		{"b", "other", "v1", "token mismatch"},
		{"c", "secret", "v1", "coordinator ID mismatch"},
		{"b", "secret", "v2", "version mismatch"},
	} {
		peer := &mux{token: hashToken(c.token), version: c.version}
		if err := peer.sendHandshake(dialMux(t, m), c.id, 10*time.Second); err == nil ||
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with token %s: got %v, want %q", c.id, c.token, err, c.want)
		}
	}
	old := dialMux(t, m)
	io.WriteString(old, raftMagic+"\x01"+string(m.token[:])+"\x01b")
	response := make([]byte, 1)
	if _, err := io.ReadFull(old, response); err != nil || handshakeResult(response[0]) != wrongVersion {
		t.Errorf("an earlier release: got %v, %v", response, err)
	}
	web := dialMux(t, m)
	io.WriteString(web, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if line, err := bufio.NewReader(web).ReadString('\n'); err != nil || !strings.Contains(line, "400") {
		t.Errorf("a browser got %q, %v", line, err)
	}
	silent := dialMux(t, m)
	if _, err := io.ReadAll(silent); err != nil {
		t.Errorf("an idle connection was not closed: %v", err)
	}
}

func TestTruncatedHandshakeIsNoVersionMismatch(t *testing.T) {
	t.Parallel()
	m, token := newTestMux(t), hashToken("secret")
	handshake := raftMagic + string(byte(handshakeFormat)) + string(token[:]) + "\x01b\x02v1"
	for n := len(raftMagic); n < len(handshake); n++ {
		conn := dialMux(t, m)
		io.WriteString(conn, handshake[:n])
		conn.(*net.TCPConn).CloseWrite()
		if response, _ := io.ReadAll(conn); len(response) > 0 {
			t.Errorf("after %d bytes: got the response %v, want none", n, response)
		}
	}
}

// startPipedMux runs a mux inside a synctest bubble. connect opens a connection to it, and accepted
// counts those that it has accepted.
func startPipedMux(t *testing.T, c Config) (connect func() net.Conn, taken *atomic.Int64) {
	t.Helper()
	c.FailAfter, c.Logger = 2*time.Second, slog.New(slog.DiscardHandler)
	l := newMuxListener(&net.TCPAddr{})
	m, taken := newMux(l, c), new(atomic.Int64)
	done := make(chan error, 1)
	go func() { done <- m.run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return func() net.Conn {
		clientConn, serverConn := net.Pipe()
		go func() {
			select {
			case l.conns <- serverConn:
				taken.Add(1)
			case <-l.closed:
			}
		}()
		return clientConn
	}, taken
}

// At most 512 idle connections are pending, each for at most FailAfter.
func TestMuxLimitsPendingConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connect, taken := startPipedMux(t, Config{})
		for range 1000 {
			connect()
		}
		for _, want := range []int64{512 + 1, 1000} { // one more is accepted and waits for a slot
			synctest.Wait()
			if got := taken.Load(); got != want {
				t.Errorf("got %d accepted connections, want %d", got, want)
			}
			time.Sleep(2 * time.Second)
		}
	})
}

// The handshake timeout also applies to a join request.
func TestIdleJoinTimesOut(t *testing.T) {
	a, err := authority()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		own, err := a.Identity(trust.Principal{Role: trust.Coordinator, Name: "b"})
		if err != nil {
			t.Fatal(err)
		}
		connect, _ := startPipedMux(t, Config{Trust: own, Signer: trust.NewSigner(a, nil)})
		start := time.Now()
		join := tls.Client(connect(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"mp-join/1"}})
		if err := join.Handshake(); err != nil {
			t.Fatal(err)
		}
		if !trust.IsJoin(join.ConnectionState()) {
			t.Error("the join protocol was not negotiated")
		}
		n, err := join.Read(make([]byte, 1))
		if took := time.Since(start); n > 0 || err == nil || took > 2*time.Second {
			t.Errorf("the connection ended after %s with %v, want 2s", took, err)
		}
	})
}
