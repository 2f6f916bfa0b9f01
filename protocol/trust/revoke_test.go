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

// A revoked token cannot join, and its certificates are rejected. Other tokens are unaffected.
func TestRevokedTokensAreRejected(t *testing.T) {
	for _, c := range []struct {
		name   string
		token  string // name of the token
		revoke func(*Authority, *fakeClock) Revocation
		want   bool // revoked
	}{
		{"by the token's name", "bob", func(a *Authority, now *fakeClock) Revocation {
			return Revocation{"bob", a.HashName("bob"), now.now()}
		}, true},
		{"another name", "bob", func(a *Authority, now *fakeClock) Revocation {
			return Revocation{"eve", a.HashName("eve"), now.now()}
		}, false},
		{"by the joiner's own name", "", func(a *Authority, now *fakeClock) Revocation {
			return Revocation{"joiner", a.HashName("joiner"), now.now()}
		}, true},
		{"all until now", "", func(_ *Authority, now *fakeClock) Revocation { return Revocation{At: now.now()} }, true},
		{"all until yesterday", "", func(_ *Authority, now *fakeClock) Revocation {
			return Revocation{At: now.now().Add(-24 * time.Hour)}
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := newFakeClock()
			a := testAuthority(t, secret, now)
			coordinator := testIdentity(t, a, Coordinator)
			s := startServer(t, coordinator.ServerConfigWithJoin(Roles()...), NewSigner(a, &coordinator.Revoked))
			token := a.NewToken(Worker, 48*time.Hour, c.token)
			i, err := newJoiner(s, token, now).Enroll(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			<-s.results
			now.advance(time.Minute)
			coordinator.Revoked.Set([]Revocation{c.revoke(a, now)})
			_, serverErr := s.connect(t, i.WrapDialer(DialTCP, Coordinator))
			_, joinErr := newJoiner(s, token, now).Enroll(t.Context())
			<-s.results
			if !c.want {
				if serverErr != nil || joinErr != nil {
					t.Errorf("got %v for the certificate and %v for the token, want no errors", serverErr, joinErr)
				}
				return
			}
			if serverErr == nil || !strings.Contains(serverErr.Error(), "was revoked") {
				t.Errorf("the certificate: got %v, want a revocation error", serverErr)
			}
			if !errors.Is(joinErr, ErrRefused) || !strings.Contains(joinErr.Error(), "was revoked") {
				t.Errorf("the token: got %v, want a revocation error", joinErr)
			}
			now.advance(time.Minute)
			for _, name := range []string{"another", c.token} {
				if _, err := newJoiner(s, a.NewToken(Worker, time.Hour, name), now).Enroll(t.Context()); err != nil {
					t.Errorf("token %q, created after the revocation: %v", name, err)
				}
				<-s.results
			}
		})
	}
}

// A name can be revoked again after it got a new token, and the copies of the list arrive in any order.
func TestLatestRevocationOfANameCounts(t *testing.T) {
	now := newFakeClock().now()
	first := Revocation{Name: "bob", At: now.Add(-2 * time.Hour)}
	second := Revocation{Name: "bob", At: now}
	reissued := Principal{Role: Client, Name: "bob", Token: newTokenID(now.Add(-time.Hour))}

	for _, c := range []struct {
		name  string
		order []Revocation
		want  bool // revoked
	}{
		{name: "only the first", order: []Revocation{first}},
		{name: "in order", order: []Revocation{first, second}, want: true},
		{name: "reversed", order: []Revocation{second, first}, want: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var list RevocationList
			for _, r := range c.order {
				list.Add([]Revocation{r})
			}
			if got := list.Check(reissued, now) != nil; got != c.want {
				t.Errorf("got revoked %v, want %v", got, c.want)
			}
		})
	}
}

// Tokens of earlier versions have no creation time. Revoking all tokens must include them.
func TestRevokeAllCoversLegacyTokens(t *testing.T) {
	now := newFakeClock().now()
	p := Principal{Role: Worker, Name: "w", Token: TokenID{0xff, 1, 2, 3, 4, 5, 6, 7}}
	if !(Revocation{At: now}).covers(p, now) {
		t.Error("the token is not revoked")
	}
	p = Principal{Role: Coordinator, Name: "c"} // it signs its own certificates
	if (Revocation{At: now}).covers(p, now) || (Revocation{Name: "c", At: now}).covers(p, now) {
		t.Error("a coordinator is revoked")
	}
}

func TestVerifyToken(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	good := a.NewToken(Viewer, time.Hour, "bob")
	if got, err := a.VerifyToken(good.Text()); err != nil || got.Role != Viewer || got.ID != good.ID {
		t.Errorf("got %v, %v", got, err)
	}
	forged := good
	forged.Role = Client
	for what, c := range map[string]struct{ text, want string }{
		"another role":    {forged.Text(), "belongs to another cluster"},
		"another cluster": {testAuthority(t, secret+"!", now).NewToken(Client, time.Hour, "").Text(), "belongs to another cluster"},
		"expired":         {a.NewToken(Client, -time.Hour, "").Text(), "expired"},
		"a secret":        {secret, "corrupt or truncated"},
		"empty":           {"", "corrupt or truncated"},
	} {
		if got, err := a.VerifyToken(c.text); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), tokenPrefix+"A") {
			t.Errorf("%s: got %v, %v, want an error with %q", what, got, err, c.want)
		}
	}
}

// A certificate from the same CA with a different trust domain belongs to another cluster.
func TestTrustDomainsAreCompared(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	s := startServer(t, testIdentity(t, a, Coordinator).ServerConfig(Worker), nil)
	foreign := testIdentity(t, a, Worker)
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(7), NotBefore: now.now().Add(-backdate), NotAfter: now.now().Add(CertLifetime),
		URIs:     []*url.URL{{Scheme: "spiffe", Host: "other.example", Path: "/worker/w"}},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, a.root, public, a.key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := newTLSCertificate(der, a.root.Raw, key)
	if err != nil {
		t.Fatal(err)
	}
	config := foreign.ClientConfig(Coordinator)
	config.VerifyConnection = nil // otherwise the client would reject the server first
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	conn, err := tls.Dial("tcp", s.address, config)
	if err == nil {
		defer conn.Close()
	}
	if err := <-s.results; err == nil || !strings.Contains(err.Error(), `trust domain mismatch: the certificate has "other.example"`) {
		t.Errorf("got server error %v, want a trust domain mismatch", err)
	}
}
