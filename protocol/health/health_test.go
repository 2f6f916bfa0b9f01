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

	"mp/job"
	"mp/protocol/trust"
	"mp/test/testutil"
)

func TestMonitorSaysWhetherAProcessIsReady(t *testing.T) {
	address := testutil.FreeAddress(t)
	log := slog.New(slog.DiscardHandler)
	done := errors.New("done")
	err := Serve(t.Context(), Config{Address: address}, log, func(_ context.Context, m *Monitor) error {
		var away error
		for _, c := range []struct {
			path  string
			ready func() error
			code  int
			text  string
		}{
			{"/healthz", nil, 200, "ok"},
			{"/readyz", nil, 503, "starting"},
			{"/readyz", func() error { return away }, 200, "ok"},
			{"/readyz", func() error { return errors.New("no leader is elected") }, 503, "no leader is elected"},
			{"/healthz", nil, 200, "ok"},
			{"/elsewhere", nil, 404, ""},
		} {
			if c.ready != nil {
				m.Watch(c.ready)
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
		t.Error("answers after its end")
	}
	if err := Serve(t.Context(), Config{Address: "7090"}, log, nil); !errors.Is(err, job.ErrConfig) {
		t.Errorf("a port alone: got %v", err)
	}
	if err := Serve(t.Context(), Config{Address: ""}, log, func(context.Context, *Monitor) error { return done }); err != done {
		t.Errorf("none: got %v", err)
	}
}

// Beyond this machine a monitor of a cluster with TLS speaks it: with a certificate of its own making until it has joined, then with
// its own.
func TestMonitorInTLS(t *testing.T) {
	local := testutil.FreeAddress(t)
	_, port, err := net.SplitHostPort(local)
	if err != nil {
		t.Fatal(err)
	}
	a, err := trust.NewAuthority("the secret of a cluster of tests", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	who, err := a.Identity(trust.Party{Role: trust.Worker, Name: "w"})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	err = Serve(t.Context(), Config{Address: "0.0.0.0:" + port}, log, func(_ context.Context, m *Monitor) error {
		ask := func() string {
			browser := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
			answer, err := browser.Get("https://" + local + "/healthz")
			if err != nil {
				t.Fatal(err)
			}
			answer.Body.Close()
			if answer.StatusCode != http.StatusOK {
				t.Errorf("got %s", answer.Status)
			}
			p, _ := trust.PeerOf(*answer.TLS)
			return p.Name
		}
		if name := ask(); name != "" {
			t.Errorf("before it has joined it is %q", name)
		}
		m.Identify(who)
		if name := ask(); name != "w" {
			t.Errorf("after it has joined it is %q", name)
		}
		if answer, err := http.Get("http://" + local + "/healthz"); err == nil {
			answer.Body.Close()
			if answer.StatusCode == http.StatusOK {
				t.Error("it answers in plain")
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	err = Serve(t.Context(), Config{Address: "0.0.0.0:" + port, Plain: true}, log, func(context.Context, *Monitor) error {
		answer, err := http.Get("http://" + local + "/healthz")
		if err != nil {
			return err
		}
		return answer.Body.Close()
	})
	if err != nil {
		t.Errorf("with --tls off: %v", err)
	}
}
