package health

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"mp/protocol/trust"
	"mp/run/job"
	"mp/test/testutil"
)

func TestMonitorReportsReadiness(t *testing.T) {
	address := testutil.FreeAddress(t)
	log := slog.New(slog.DiscardHandler)
	done := errors.New("done")
	err := Serve(t.Context(), Config{Address: address}, log, func(_ context.Context, m *Monitor) error {
		var notReady error
		for _, c := range []struct {
			path  string
			ready func() error
			code  int
			text  string
		}{
			{"/healthz", nil, 200, "ok"},
			{"/readyz", nil, 503, "starting"},
			{"/readyz", func() error { return notReady }, 200, "ok"},
			{"/readyz", func() error { return errors.New("no leader is elected") }, 503, "no leader is elected"},
			{"/healthz", nil, 200, "ok"},
			{"/elsewhere", nil, 404, ""},
		} {
			if c.ready != nil {
				m.SetReadinessCheck(c.ready)
			}
			if code, text := testutil.Get(t, "http://"+address+c.path); code != c.code || !strings.Contains(text, c.text) {
				t.Errorf("%s: got %d, %q; want %d and %q", c.path, code, text, c.code, c.text)
			}
		}
		return done
	})
	if err != done {
		t.Errorf("got %v, want the body's error", err)
	}
	if _, err := http.Get("http://" + address + "/healthz"); err == nil {
		t.Error("the monitor still responds after Serve returned")
	}
	if err := Serve(t.Context(), Config{Address: "7090"}, log, nil); !errors.Is(err, job.ErrConfig) {
		t.Errorf("address without host: got %v, want ErrConfig", err)
	}
	if err := Serve(t.Context(), Config{Address: ""}, log, func(context.Context, *Monitor) error { return done }); err != done {
		t.Errorf("empty address: got %v, want the body's error", err)
	}
}

// On a non-loopback address the monitor uses TLS, with a throwaway certificate until the process
// has joined.
func TestMonitorUsesTLS(t *testing.T) {
	local := testutil.FreeAddress(t)
	_, port, err := net.SplitHostPort(local)
	if err != nil {
		t.Fatal(err)
	}
	a, err := trust.NewAuthority("the secret of a cluster of tests", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := a.Identity(trust.Principal{Role: trust.Worker, Name: "w"})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	err = Serve(t.Context(), Config{Address: "0.0.0.0:" + port}, log, func(_ context.Context, m *Monitor) error {
		certName := func() string {
			browser := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
			resp, err := browser.Get("https://" + local + "/healthz")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Errorf("got %s", resp.Status)
			}
			p, _ := trust.PeerPrincipal(*resp.TLS)
			return p.Name
		}
		if name := certName(); name != "" {
			t.Errorf("before joining: got name %q, want none", name)
		}
		m.SetIdentity(identity)
		if name := certName(); name != "w" {
			t.Errorf("after joining: got name %q, want w", name)
		}
		if resp, err := http.Get("http://" + local + "/healthz"); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				t.Error("plaintext request succeeded")
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	err = Serve(t.Context(), Config{Address: "0.0.0.0:" + port, DisableTLS: true}, log, func(context.Context, *Monitor) error {
		resp, err := http.Get("http://" + local + "/healthz")
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
	if err != nil {
		t.Errorf("with --tls off: %v", err)
	}
}
