package localuser

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"mp/test/testutil"
)

// connPair returns both ends of a new TCP connection.
func connPair(t *testing.T, listen, dial string) (server, client net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", listen)
	if err != nil {
		t.Skipf("this machine has no %s: %v", listen, err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if client, err = net.Dial("tcp", net.JoinHostPort(dial, port)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	if server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return server, client
}

func TestOwnConnectionIsTrusted(t *testing.T) {
	for _, c := range []struct{ listen, dial string }{{"127.0.0.1:0", "127.0.0.1"}, {"[::1]:0", "::1"}, {"[::]:0", "127.0.0.1"}} {
		t.Run(c.listen+" "+c.dial, func(t *testing.T) {
			server, _ := connPair(t, c.listen, c.dial)
			if err := Check(server); err != nil {
				t.Errorf("connection from this process: %v", err)
			}
			if u, err := PeerOwner(server.LocalAddr(), server.RemoteAddr()); err != nil || int(u) != os.Geteuid() {
				t.Errorf("got user %d, %v, want %d", u, err, os.Geteuid())
			}
		})
	}
}

// The kernel lists a closed socket as owned by root. It must not be trusted.
func TestClosedConnectionHasNoOwner(t *testing.T) {
	server, client := connPair(t, "127.0.0.1:0", "127.0.0.1")
	if _, err := client.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	client.Close()
	if _, err := io.ReadAll(server); err != nil {
		t.Fatal(err)
	}
	if err := Check(server); !errors.Is(err, ErrUnknown) {
		t.Errorf("got %v, want ErrUnknown", err)
	}
}

func TestOtherUserIsIdentified(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if os.Geteuid() != 0 || err != nil {
		t.Skip("only root can start a process as another user")
	}
	l := testutil.Listen(t)
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	c := exec.Command(bash, "-c", "exec 3<>/dev/tcp/127.0.0.1/"+port+"; read -r line <&3")
	c.Dir = "/"
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 4711, Gid: 4711}}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	defer c.Wait()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	u, err := PeerOwner(server.LocalAddr(), server.RemoteAddr())
	if err != nil || u != 4711 || u.IsTrusted() {
		t.Errorf("got user %v, %v, want 4711, untrusted", u, err)
	}
}

func TestListenerOwner(t *testing.T) {
	l := testutil.Listen(t)
	at := l.Addr().(*net.TCPAddr).AddrPort()
	if u, err := ListenerOwner(at); err != nil || int(u) != os.Geteuid() {
		t.Errorf("got %d, %v, want this user", u, err)
	}
	l.Close()
	if u, err := ListenerOwner(at); !errors.Is(err, ErrUnknown) {
		t.Errorf("closed listener: got %d, %v; want ErrUnknown", u, err)
	}
	if _, err := ListenerOwner(netip.MustParseAddrPort("192.0.2.1:80")); !errors.Is(err, ErrUnknown) {
		t.Errorf("remote address: got %v, want ErrUnknown", err)
	}
}

func TestNonLoopbackConnectionHasNoOwner(t *testing.T) {
	remote := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1}
	loopback := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2}
	for _, c := range [][2]net.Addr{{loopback, remote}, {remote, loopback}, {&net.UnixAddr{}, loopback}, {loopback, loopback}} {
		if _, err := PeerOwner(c[0], c[1]); !errors.Is(err, ErrUnknown) {
			t.Errorf("%v from %v: got %v, want ErrUnknown", c[0], c[1], err)
		}
	}
}

// The test data is from Linux on a little-endian machine.
func TestParse(t *testing.T) {
	const header = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
	const open = "   1: 0100007F:1BA8 0100007F:C350 01 00000000:00000000 00:00000000 00000000  1000        0 4242 1 0000000000000000 20 4 30 10 -1\n"
	if parsed, err := parseAddress("0100007F:1BA8"); err != nil || parsed != netip.MustParseAddrPort("127.0.0.1:7080") {
		t.Skipf("the test data has a different byte order: %v, %v", parsed, err)
	}
	all := func(socket) bool { return true }
	s, err := findSocket(strings.NewReader(header+open), all)
	want := socket{netip.MustParseAddrPort("127.0.0.1:7080"), netip.MustParseAddrPort("127.0.0.1:50000"), stateEstablished, 1000, 4242}
	if err != nil || s == nil || *s != want {
		t.Errorf("got %+v, %v", s, err)
	}
	orphan := strings.Replace(strings.Replace(open, "4242", "0", 1), " 1000 ", " 0 ", 1)
	if s, err := findSocket(strings.NewReader(header+orphan), all); err != nil || s != nil {
		t.Errorf("a socket without a process: got %+v, %v", s, err)
	}
	mapped := strings.Replace(open, "0100007F:C350", "0000000000000000FFFF00000100007F:C350", 1)
	if s, err := findSocket(strings.NewReader(header+mapped), all); err != nil || s == nil || s.remote != netip.MustParseAddrPort("127.0.0.1:50000") {
		t.Errorf("an IPv4 address in an IPv6 socket: got %+v, %v", s, err)
	}
	for _, malformed := range []string{
		"1: x\n",
		strings.Replace(open, "0100007F:1BA8", "0100:1BA8", 1),
		strings.Replace(open, " 1000 ", " many ", 1),
	} {
		if s, err := findSocket(strings.NewReader(header+malformed), all); err == nil {
			t.Errorf("%q: got %+v without an error", malformed, s)
		}
	}
}
