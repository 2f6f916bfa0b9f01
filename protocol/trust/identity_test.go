package trust

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// dialWithoutCert is a TLS Dialer that presents no client certificate.
func dialWithoutCert(ctx context.Context, address string) (net.Conn, error) {
	return dialTLS(ctx, DialTCP, address, &tls.Config{InsecureSkipVerify: true})
}

func TestServerVerifiesClientCertificate(t *testing.T) {
	now := newFakeClock()
	a, other := testAuthority(t, secret, now), testAuthority(t, secret+"!", now)
	s := startServer(t, testIdentity(t, a, Coordinator).ServerConfig(Coordinator, Worker), nil)
	past := newFakeClock() // for a certificate that was issued long ago
	past.advance(-2 * CertLifetime)
	old := testIdentity(t, testAuthority(t, secret, past), Worker)
	forged := testIdentity(t, other, Worker) // trusts the server, but is signed by another CA
	forged.roots = a.rootPool()
	old.now = now.now
	expired := func(ctx context.Context, address string) (net.Conn, error) { // bypasses the dialer's own expiry check
		return dialTLS(ctx, DialTCP, address, old.ClientConfig(Coordinator))
	}
	for _, c := range []struct {
		name string
		dial Dialer
		want string // the server's error; empty if accepted
	}{
		{"a worker", testIdentity(t, a, Worker).WrapDialer(DialTCP, Coordinator), ""},
		{"a coordinator", testIdentity(t, a, Coordinator).WrapDialer(DialTCP, Coordinator), ""},
		{"no certificate", dialWithoutCert, "didn't provide a certificate"},
		{"an expired certificate", expired, "has expired"},
		{"another CA", forged.WrapDialer(DialTCP, Coordinator), "belongs to another cluster"},
		{"a disallowed role", testIdentity(t, a, Client).WrapDialer(DialTCP, Coordinator), "certificate has role client"},
		{"a viewer", testIdentity(t, a, Viewer).WrapDialer(DialTCP, Coordinator), "certificate has role viewer"},
		{"no TLS", DialTCP, "first record does not look like a TLS handshake"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name == "no TLS" {
				conn, err := net.Dial("tcp", s.address)
				if err != nil {
					t.Fatal(err)
				}
				conn.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
				defer conn.Close()
				if err := <-s.results; err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got server error %v, want %q", err, c.want)
				}
				return
			}
			clientErr, serverErr := s.connect(t, c.dial)
			if c.want == "" {
				if clientErr != nil || serverErr != nil {
					t.Errorf("got client error %v, server error %v", clientErr, serverErr)
				}
				return
			}
			if clientErr == nil || serverErr == nil || !strings.Contains(serverErr.Error(), c.want) {
				t.Errorf("got client error %v, server error %v, want %q", clientErr, serverErr, c.want)
			}
		})
	}
}

// ticketCounter counts the session tickets that servers issue.
type ticketCounter struct {
	tls.ClientSessionCache
	offered int
}

func (c *ticketCounter) Put(string, *tls.ClientSessionState) { c.offered++ }

// A resumed session would reuse the certificate of its first connection.
func TestSessionsAreNotResumed(t *testing.T) {
	a := testAuthority(t, secret, newFakeClock())
	i := testIdentity(t, a, Coordinator)
	for name, config := range map[string]*tls.Config{
		"a server": i.ServerConfig(Coordinator), "a server with a signer": i.ServerConfigWithJoin(Coordinator), "a web server": i.PublicServerConfig(),
		"crypto/tls defaults": {GetCertificate: i.PublicServerConfig().GetCertificate}, // control: tickets are detected
	} {
		cache := &ticketCounter{ClientSessionCache: tls.NewLRUClientSessionCache(1)}
		s := startServer(t, config, nil)
		clientErr, serverErr := s.connect(t, func(ctx context.Context, address string) (net.Conn, error) {
			client := i.ClientConfig(Coordinator)
			client.SessionTicketsDisabled, client.ClientSessionCache = false, cache
			return dialTLS(ctx, DialTCP, address, client)
		})
		if clientErr != nil || serverErr != nil {
			t.Errorf("%s: got client error %v, server error %v", name, clientErr, serverErr)
		}
		if want := name == "crypto/tls defaults"; want != (cache.offered > 0) {
			t.Errorf("%s issued %d tickets", name, cache.offered)
		}
	}
}

func TestClientVerifiesServerCertificate(t *testing.T) {
	now := newFakeClock()
	a, other := testAuthority(t, secret, now), testAuthority(t, secret+"!", now)
	worker := testIdentity(t, a, Worker)
	for _, c := range []struct {
		name   string
		server *Identity
		want   string
	}{
		{"another CA", testIdentity(t, other, Coordinator), "belongs to another cluster"},
		{"a worker as coordinator", worker, "certificate has role worker"},
		{"a client as server", testIdentity(t, a, Client), "invalid certificate"}, // lacks the serverAuth key usage
	} {
		s := startServer(t, c.server.ServerConfig(Roles()...), nil)
		if clientErr, _ := s.connect(t, worker.WrapDialer(DialTCP, Coordinator)); clientErr == nil || !strings.Contains(clientErr.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, clientErr, c.want)
		}
	}
}

func TestClientRejectsPlaintextServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
		c.Close()
	}()
	i := testIdentity(t, testAuthority(t, secret, newFakeClock()), Worker)
	if _, err := i.WrapDialer(DialTCP, Coordinator)(t.Context(), l.Addr().String()); err == nil || !strings.Contains(err.Error(), "TLS is required") {
		t.Errorf("got %v, want an error that TLS is required", err)
	}
}

func TestAuthorityIdentityRenewsItself(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	c, w := testIdentity(t, a, Coordinator), testIdentity(t, a, Worker)
	s := startServer(t, c.ServerConfig(Worker), nil)
	first, _ := w.currentCert()
	now.advance(CertLifetime / 4)
	if again, _ := w.currentCert(); again != first {
		t.Error("renewed before half of the lifetime had passed")
	}
	for range 10 { // ten lifetimes without a restart
		now.advance(CertLifetime)
		if clientErr, serverErr := s.connect(t, w.WrapDialer(DialTCP, Coordinator)); clientErr != nil || serverErr != nil {
			t.Fatalf("got client error %v, server error %v", clientErr, serverErr)
		}
	}
	if second, _ := w.currentCert(); second.Leaf.SerialNumber.Cmp(first.Leaf.SerialNumber) == 0 || !w.RenewalTime().IsZero() {
		t.Errorf("after ten lifetimes: the certificate is unchanged, or RenewalTime is %v instead of zero", w.RenewalTime())
	}
}

func TestAuthorityIsDeterministic(t *testing.T) {
	now := newFakeClock()
	another := func() *Authority {
		a, err := NewAuthority(secret, now.now)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	a, b := testAuthority(t, secret, now), another()
	if a.fingerprint() != b.fingerprint() {
		t.Error("the same secret produced different CA certificates")
	}
	if a.fingerprint() == testAuthority(t, secret+"!", now).fingerprint() {
		t.Error("different secrets produced the same CA")
	}
	if _, err := NewAuthority("too short", now.now); err != ErrSecret {
		t.Errorf("short secret: got %v, want ErrSecret", err)
	}
	if x, y := NewSecret(), NewSecret(); x == y || len(x) != 43 || IsToken(x) {
		t.Errorf("got secrets of %d and %d characters, equal: %v; want 43 and distinct", len(x), len(y), x == y)
	}
	now.advance(24 * 365 * 10 * time.Hour)
	if a.fingerprint() != another().fingerprint() {
		t.Error("the CA certificate depends on the current time")
	}
}

// Clock skew below half a day is tolerated. Beyond that, the errors show both clocks.
func TestClockSkew(t *testing.T) {
	const secret = "a secret that is long enough"
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	identityAt := func(ahead time.Duration, role Role) *Identity {
		a, err := NewAuthority(secret, func() time.Time { return start.Add(ahead) })
		if err != nil {
			t.Fatal(err)
		}
		i, err := a.Identity(Principal{Role: role, Name: "one"})
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	server := identityAt(0, Coordinator)
	for _, c := range []struct {
		ahead  time.Duration
		wantOK bool
	}{{0, true}, {11 * time.Hour, true}, {-11 * time.Hour, true}, {14 * time.Hour, false}, {-14 * time.Hour, false}, {40 * time.Hour, false}} {
		clientConn, serverConn := net.Pipe()
		serverDone := make(chan error, 1)
		go func() {
			serverDone <- tls.Server(serverConn, server.ServerConfig(Worker)).Handshake()
			serverConn.Close()
		}()
		client := tls.Client(clientConn, identityAt(c.ahead, Worker).ClientConfig(Coordinator))
		err := client.Handshake()
		if err == nil { // in TLS 1.3 the client learns of a rejection on its first read
			_, err = client.Read(make([]byte, 1))
		}
		clocks := DescribeClockSkew(client.ConnectionState(), start.Add(c.ahead))
		clientConn.Close()
		serverErr := <-serverDone
		if c.wantOK != (serverErr == nil) {
			t.Errorf("%v ahead: got server error %v, client error %v, %q; want success: %v", c.ahead, serverErr, err, clocks, c.wantOK)
			continue
		}
		text := fmt.Sprint(serverErr, err, clocks)
		hasBothClocks := strings.Contains(text, "2026-01-02 03:04") && strings.Contains(text, start.Add(c.ahead).Format("2006-01-02 15:04"))
		if !c.wantOK && !hasBothClocks {
			t.Errorf("%v ahead: got %q, want both clocks", c.ahead, text)
		}
	}
}
