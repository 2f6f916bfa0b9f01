package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/web"
)

func TestWebPortInUse(t *testing.T) {
	t.Parallel()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	o := server.WebConfig{Address: other.Addr().String()}
	if _, err := o.Listen(); err == nil || !strings.Contains(err.Error(), "address already in use; choose another port") {
		t.Errorf("an explicit port: got %v", err)
	}
	o.PortFallback = true
	l, err := o.Listen()
	if err != nil {
		t.Fatalf("the default port: %v", err)
	}
	defer l.Close()
	if l.Addr().String() == other.Addr().String() || !strings.HasPrefix(server.WebConfig{}.PageURL(l), "http://127.0.0.1:") {
		t.Errorf("got %s", server.WebConfig{}.PageURL(l))
	}
}

// A login session lasts until Visitor.Until, so without it a browser would outlive its token.
func TestVisitorExpiresWithItsToken(t *testing.T) {
	t.Parallel()
	authority, err := trust.NewAuthority("the secret of a cluster of tests", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	o, err := server.WebConfig{Address: "127.0.0.1:0"}.Prepare(authority, nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, role := range []trust.Role{trust.Coordinator, trust.Client, trust.Viewer} {
		t.Run(string(role), func(t *testing.T) {
			token := authority.NewToken(role, time.Hour, "")
			visitor, err := o.Authenticate(token.Text())
			if err != nil {
				t.Fatal(err)
			}
			if !visitor.Until.Equal(token.Expires) {
				t.Errorf("got access until %v, want %v", visitor.Until, token.Expires)
			}
		})
	}
}

// On a non-loopback address the page uses TLS, with a certificate derived from its secret.
func TestWebPageOverTLS(t *testing.T) {
	t.Parallel()
	const secret = "the secret of a cluster of tests"
	o, err := server.WebConfig{Address: "0.0.0.0:0", Token: secret}.Prepare(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	l, err := o.Listen()
	if err != nil {
		t.Fatal(err)
	}
	if where := o.PageURL(l); !strings.HasPrefix(where, "https://") || !strings.Contains(o.FingerprintLine(), "SHA-256") {
		t.Errorf("got link %s%s, want HTTPS and a fingerprint", where, o.FingerprintLine())
	}
	page, err := web.New(web.Config{Runs: t.TempDir(), Visitor: o.Authenticate})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error)
	go func() { served <- o.Serve(ctx, l, page, slog.New(slog.DiscardHandler)) }()
	authority, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	hosts, err := server.PageHosts()
	if err != nil {
		t.Fatal(err)
	}
	ca, err := authority.WebCA(hosts)
	if err != nil {
		t.Fatal(err)
	}
	known := x509.NewCertPool()
	if !known.AppendCertsFromPEM(ca) {
		t.Fatalf("no certificate in %q", ca)
	}
	browser := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: known}}}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for path, want := range map[string]int{"/": http.StatusOK, "/api/runs": http.StatusUnauthorized} {
		request, err := http.NewRequest(http.MethodGet, "https://127.0.0.1:"+port+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Via", "1.1 proxy") // otherwise the request is admitted as the local user's
		response, err := browser.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != want {
			t.Errorf("%s: got %s, want %d", path, response.Status, want)
		}
	}
	login, err := browser.PostForm("https://127.0.0.1:"+port+"/api/login", url.Values{"token": {secret}})
	if err != nil {
		t.Fatal(err)
	}
	login.Body.Close()
	c := login.Cookies()
	hasSecureCookie := len(c) == 1 && c[0].Secure && c[0].HttpOnly
	if login.StatusCode != http.StatusOK || !hasSecureCookie {
		t.Errorf("login: got %s, %v, want one Secure, HttpOnly cookie", login.Status, c)
	}
	cancel()
	if err := <-served; err != nil {
		t.Error(err)
	}
	if _, err := (server.WebConfig{Address: "0.0.0.0:0", Token: "short"}).Prepare(nil, nil); !errors.Is(err, trust.ErrSecret) ||
		!errors.Is(err, job.ErrConfig) {
		t.Errorf("a weak secret: got %v", err)
	}
	if here, err := (server.WebConfig{Address: "127.0.0.1:0"}).Prepare(nil, nil); err != nil || here.FingerprintLine() != "" {
		t.Errorf("on loopback: got %q, %v", here.FingerprintLine(), err)
	}
	if plain, err := (server.WebConfig{Address: "0.0.0.0:0", Token: secret, Plain: true}).Prepare(nil, nil); err != nil ||
		plain.FingerprintLine() != "" {
		t.Errorf("with --tls off: got %q, %v", plain.FingerprintLine(), err)
	}
}
