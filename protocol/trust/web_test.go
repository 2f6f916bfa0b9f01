package trust

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"
)

// A browser that trusts the web CA accepts the cluster's web servers for the permitted hosts only.
func TestBrowserVerifiesWebCertificate(t *testing.T) {
	now := time.Now()
	clock := func() time.Time { return now }
	authority := func(secret string) *Authority {
		a, err := NewAuthority(secret, clock)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	ours := authority("the secret of a cluster of tests")
	page, err := ours.WebIdentity([]string{"gpu7.example", "10.0.0.1", "::1"})
	if err != nil {
		t.Fatal(err)
	}
	visit := func(host string, a *Authority) error {
		text, err := a.WebCA([]string{"gpu7.example", "10.0.0.1", "::1"})
		if err != nil {
			t.Fatal(err)
		}
		known := x509.NewCertPool()
		if !known.AppendCertsFromPEM(text) {
			t.Fatalf("no certificate in %q", text)
		}
		l, err := tls.Listen("tcp", "127.0.0.1:0", page.PublicServerConfig())
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			if conn, err := l.Accept(); err == nil {
				conn.(*tls.Conn).Handshake()
				conn.Close()
			}
		}()
		conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{ServerName: host, RootCAs: known, Time: clock})
		if err == nil {
			conn.Close()
		}
		return err
	}
	again := authority("the secret of a cluster of tests") // another process, or a restart
	for _, host := range []string{"gpu7.example", "10.0.0.1", "::1"} {
		if err := visit(host, again); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}
	elsewhere, err := ours.WebIdentity([]string{"gpu9.example", "10.0.0.9"})
	if err != nil {
		t.Fatal(err)
	}
	right := page
	page = elsewhere // same secret, but hosts outside the name constraints
	for _, host := range []string{"gpu9.example", "10.0.0.9"} {
		if err := visit(host, ours); err == nil || !strings.Contains(err.Error(), "not permitted") {
			t.Errorf("%s: got %v, want a name constraint error", host, err)
		}
	}
	page = right
	if err := visit("gpu8.example", ours); err == nil {
		t.Error("the certificate was accepted for another host name")
	}
	if err := visit("gpu7.example", authority("the secret of another cluster")); err == nil {
		t.Error("the certificate was accepted with another cluster's CA")
	}
	before := page.Fingerprint()
	now = now.Add(webCertLifetime / 3)
	if page.Fingerprint() != before || len(strings.Fields(before)) != 32 {
		t.Errorf("the certificate %q was renewed early", before)
	}
	now = now.Add(webCertLifetime)
	if page.Fingerprint() == before {
		t.Error("the certificate was not renewed")
	}
	if err := visit("gpu7.example", ours); err != nil {
		t.Errorf("with the next certificate: %v", err)
	}
}
