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

// bare is a Dialer without a certificate.
func bare(ctx context.Context, address string) (net.Conn, error) {
	return handshake(ctx, DialTCP, address, &tls.Config{InsecureSkipVerify: true})
}

func TestOnlyTheRightCertificatesAreLetIn(t *testing.T) {
	now := newClock()
	a, other := authority(t, secret, now), authority(t, secret+"!", now)
	s := serve(t, identity(t, a, Coordinator).Server(Coordinator, Worker), nil)
	late := newClock() // somebody whose certificate was made long ago
	late.move(-2 * Life)
	old := identity(t, authority(t, secret, late), Worker)
	forged := identity(t, other, Worker) // trusts us, but we do not trust it
	forged.roots = a.roots()
	old.now = now.now
	expired := func(ctx context.Context, address string) (net.Conn, error) { // the guard of its own side left out
		return handshake(ctx, DialTCP, address, old.Dialing(Coordinator))
	}
	for _, c := range []struct {
		name string
		dial Dialer
		want string // of the server; empty: let in
	}{
		{"a worker", identity(t, a, Worker).Over(DialTCP, Coordinator), ""},
		{"a coordinator", identity(t, a, Coordinator).Over(DialTCP, Coordinator), ""},
		{"no certificate", bare, "didn't provide a certificate"},
		{"an expired certificate", expired, "has expired"},
		{"another authority's", forged.Over(DialTCP, Coordinator), "belongs to another cluster"},
		{"a role without business", identity(t, a, Client).Over(DialTCP, Coordinator), "certificate has role client"},
		{"a viewer", identity(t, a, Viewer).Over(DialTCP, Coordinator), "certificate has role viewer"},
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
				if err := <-s.got; err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("the server says %v, want %q", err, c.want)
				}
				return
			}
			here, there := s.hello(t, c.dial)
			if c.want == "" {
				if here != nil || there != nil {
					t.Errorf("got %v here and %v there", here, there)
				}
				return
			}
			if here == nil || there == nil || !strings.Contains(there.Error(), c.want) {
				t.Errorf("got %v here and %v there, want %q", here, there, c.want)
			}
		})
	}
}

// tickets counts the sessions that servers offer to resume.
type tickets struct {
	tls.ClientSessionCache
	offered int
}

func (c *tickets) Put(string, *tls.ClientSessionState) { c.offered++ }

// A session that is resumed would show the certificate of its first connection.
func TestSessionsAreNotResumed(t *testing.T) {
	a := authority(t, secret, newClock())
	i := identity(t, a, Coordinator)
	for name, config := range map[string]*tls.Config{
		"a server": i.Server(Coordinator), "a server with a signer": i.ServerWithSigner(Coordinator), "a page": i.Public(),
		"crypto/tls as it is": {GetCertificate: i.Public().GetCertificate}, // which shows that this test sees tickets
	} {
		cache := &tickets{ClientSessionCache: tls.NewLRUClientSessionCache(1)}
		s := serve(t, config, nil)
		here, there := s.hello(t, func(ctx context.Context, address string) (net.Conn, error) {
			client := i.Dialing(Coordinator)
			client.SessionTicketsDisabled, client.ClientSessionCache = false, cache
			return handshake(ctx, DialTCP, address, client)
		})
		if here != nil || there != nil {
			t.Errorf("%s: got %v here and %v there", name, here, there)
		}
		if want := name == "crypto/tls as it is"; want != (cache.offered > 0) {
			t.Errorf("%s offers %d tickets", name, cache.offered)
		}
	}
}

func TestOnlyTheRightServersAreSpokenTo(t *testing.T) {
	now := newClock()
	a, other := authority(t, secret, now), authority(t, secret+"!", now)
	worker := identity(t, a, Worker)
	for _, c := range []struct {
		name   string
		server *Identity
		want   string
	}{
		{"another authority's", identity(t, other, Coordinator), "belongs to another cluster"},
		{"a worker for a coordinator", worker, "certificate has role worker"},
		{"a client that serves", identity(t, a, Client), "invalid certificate"}, // its use is not to serve
	} {
		s := serve(t, c.server.Server(Roles()...), nil)
		if here, _ := s.hello(t, worker.Over(DialTCP, Coordinator)); here == nil || !strings.Contains(here.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, here, c.want)
		}
	}
}

func TestAPlainServerIsNotSpokenTo(t *testing.T) {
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
	i := identity(t, authority(t, secret, newClock()), Worker)
	if _, err := i.Over(DialTCP, Coordinator)(t.Context(), l.Addr().String()); err == nil || !strings.Contains(err.Error(), "TLS is required") {
		t.Errorf("got %v, want that it speaks no TLS", err)
	}
}

func TestCertificatesOfItsOwnAuthorityRenewThemselves(t *testing.T) {
	now := newClock()
	a := authority(t, secret, now)
	c, w := identity(t, a, Coordinator), identity(t, a, Worker)
	s := serve(t, c.Server(Worker), nil)
	first, _ := w.current()
	now.move(Life / 4)
	if again, _ := w.current(); again != first {
		t.Error("renewed before half of its life was over")
	}
	for range 10 { // ten lives, without a restart
		now.move(Life)
		if here, there := s.hello(t, w.Over(DialTCP, Coordinator)); here != nil || there != nil {
			t.Fatalf("got %v here and %v there", here, there)
		}
	}
	if second, _ := w.current(); second.Leaf.SerialNumber.Cmp(first.Leaf.SerialNumber) == 0 || !w.Due().IsZero() {
		t.Errorf("the same certificate after ten lives, or somebody has to renew it (%v)", w.Due())
	}
}

func TestTheSameSecretIsTheSameAuthority(t *testing.T) {
	now := newClock()
	another := func() *Authority {
		a, err := NewAuthority(secret, now.now)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	a, b := authority(t, secret, now), another()
	if a.fingerprint() != b.fingerprint() {
		t.Error("two authorities of one secret have different certificates")
	}
	if a.fingerprint() == authority(t, secret+"!", now).fingerprint() {
		t.Error("two secrets have one authority")
	}
	if _, err := NewAuthority("too short", now.now); err != ErrSecret {
		t.Errorf("a short secret got %v, want ErrSecret", err)
	}
	if x, y := NewSecret(), NewSecret(); x == y || len(x) != 43 || IsToken(x) {
		t.Errorf("secrets %d and %d characters long, equal %v", len(x), len(y), x == y)
	}
	now.move(24 * 365 * 10 * time.Hour)
	if a.fingerprint() != another().fingerprint() {
		t.Error("another authority ten years later")
	}
}

// Clocks that differ by half a day do no harm; beyond that both are named.
func TestClocksDiffer(t *testing.T) {
	const secret = "a secret that is long enough"
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(ahead time.Duration, role Role) *Identity {
		a, err := NewAuthority(secret, func() time.Time { return start.Add(ahead) })
		if err != nil {
			t.Fatal(err)
		}
		i, err := a.Identity(Party{Role: role, Name: "one"})
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	server := at(0, Coordinator)
	for _, c := range []struct {
		ahead time.Duration
		fine  bool
	}{{0, true}, {11 * time.Hour, true}, {-11 * time.Hour, true}, {14 * time.Hour, false}, {-14 * time.Hour, false}, {40 * time.Hour, false}} {
		here, there := net.Pipe()
		refused := make(chan error, 1)
		go func() { refused <- tls.Server(there, server.Server(Worker)).Handshake(); there.Close() }()
		client := tls.Client(here, at(c.ahead, Worker).Dialing(Coordinator))
		err := client.Handshake()
		if err == nil { // the server says what it thinks of the client only now
			_, err = client.Read(make([]byte, 1))
		}
		clocks := Clocks(client.ConnectionState(), start.Add(c.ahead))
		here.Close()
		if said := <-refused; c.fine != (said == nil) {
			t.Errorf("%v ahead: the server says %v, the client %v, %q", c.ahead, said, err, clocks)
		} else if text := fmt.Sprint(said, err, clocks); !c.fine && (!strings.Contains(text, "2026-01-02 03:04") || !strings.Contains(text, start.Add(c.ahead).Format("2006-01-02 15:04"))) {
			t.Errorf("%v ahead: not both clocks are named in %s", c.ahead, text)
		}
	}
}
