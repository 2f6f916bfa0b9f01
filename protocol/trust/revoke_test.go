package trust

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"net/url"
	"strings"
	"testing"
	"time"
)

// A revoked token gives no certificate any more, and those that it gave are refused and not renewed; others stay as they were.
func TestWhatIsRevokedIsRefused(t *testing.T) {
	for _, c := range []struct {
		name  string
		token string // name of the token
		ends  func(*Authority, *clock) Revocation
		want  bool // revoked
	}{
		{"by the token's name", "bob", func(a *Authority, now *clock) Revocation { return Revocation{"bob", a.MarkOf("bob"), now.now()} }, true},
		{"another's name", "bob", func(a *Authority, now *clock) Revocation { return Revocation{"eve", a.MarkOf("eve"), now.now()} }, false},
		{"by the joiner's own name", "", func(a *Authority, now *clock) Revocation {
			return Revocation{"joiner", a.MarkOf("joiner"), now.now()}
		}, true},
		{"all until now", "", func(_ *Authority, now *clock) Revocation { return Revocation{At: now.now()} }, true},
		{"all until yesterday", "", func(_ *Authority, now *clock) Revocation { return Revocation{At: now.now().Add(-24 * time.Hour)} }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := newClock()
			a := authority(t, secret, now)
			here := identity(t, a, Coordinator)
			s := serve(t, here.ServerWithSigner(Roles()...), NewSigner(a, &here.Revoked))
			token := a.Token(Worker, 48*time.Hour, c.token)
			i, err := joiner(s, token, now).Enroll(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			<-s.got
			now.move(time.Minute)
			here.Revoked.Set([]Revocation{c.ends(a, now)})
			_, there := s.hello(t, i.Over(DialTCP, Coordinator))
			_, again := joiner(s, token, now).Enroll(t.Context())
			<-s.got
			if !c.want {
				if there != nil || again != nil {
					t.Errorf("got %v for the certificate and %v for the token, want both to be good", there, again)
				}
				return
			}
			if there == nil || !strings.Contains(there.Error(), "was revoked") {
				t.Errorf("the certificate: got %v", there)
			}
			if !errors.Is(again, ErrRefused) || !strings.Contains(again.Error(), "was revoked") {
				t.Errorf("the token: got %v", again)
			}
			now.move(time.Minute)
			if _, err := joiner(s, a.Token(Worker, time.Hour, "another"), now).Enroll(t.Context()); (err == nil) != (c.name != "by the joiner's own name") {
				t.Errorf("a token that was made later: got %v", err)
			}
			<-s.got
		})
	}
}

// A token of an earlier version says no time at which it was made: the revocation of all ends it too.
func TestOldTokensAreRevokedWithAll(t *testing.T) {
	now := newClock().now()
	p := Party{Role: Worker, Name: "w", Token: TokenID{0xff, 1, 2, 3, 4, 5, 6, 7}}
	if !(Revocation{At: now}).covers(p, now) {
		t.Error("it is not covered")
	}
	p.Role = Coordinator
	if (Revocation{At: now}).covers(p, now) {
		t.Error("a coordinator is covered")
	}
}

func TestShownTokensAreChecked(t *testing.T) {
	now := newClock()
	a := authority(t, secret, now)
	good := a.Token(Viewer, time.Hour, "bob")
	if got, err := a.Check(good.Text()); err != nil || got.Role != Viewer || got.ID != good.ID {
		t.Errorf("got %v, %v", got, err)
	}
	forged := good
	forged.Role = Client
	for what, c := range map[string]struct{ text, want string }{
		"another role": {forged.Text(), "belongs to another cluster"}, "another cluster": {authority(t, secret+"!", now).Token(Client, time.Hour, "").Text(), "belongs to another cluster"},
		"expired": {a.Token(Client, -time.Hour, "").Text(), "expired"}, "a secret": {secret, "corrupt or truncated"}, "nothing": {"", "corrupt or truncated"},
	} {
		if got, err := a.Check(c.text); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), tokenPrefix+"A") {
			t.Errorf("%s: got %v, %v, want an error with %q", what, got, err, c.want)
		}
	}
}

// A certificate of the same authority that names another trust domain is another cluster's.
func TestTrustDomainsAreCompared(t *testing.T) {
	now := newClock()
	a := authority(t, secret, now)
	s := serve(t, identity(t, a, Coordinator).Server(Worker), nil)
	foreign := identity(t, a, Worker)
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(7), NotBefore: now.now().Add(-early), NotAfter: now.now().Add(Life), URIs: []*url.URL{{Scheme: "spiffe", Host: "other.example", Path: "/worker/w"}},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, a.root, public, a.key)
	if err != nil {
		t.Fatal(err)
	}
	shown, err := certificate(der, a.root.Raw, key)
	if err != nil {
		t.Fatal(err)
	}
	config := foreign.Dialing(Coordinator)
	config.VerifyConnection = nil // its own side would refuse as well
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return shown, nil }
	conn, err := tls.Dial("tcp", s.address, config)
	if err == nil {
		defer conn.Close()
	}
	if err := <-s.got; err == nil || !strings.Contains(err.Error(), `trust domain mismatch: the certificate has "other.example"`) {
		t.Errorf("the server says %v", err)
	}
}
