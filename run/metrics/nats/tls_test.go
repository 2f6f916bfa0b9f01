package nats

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"mp/protocol/trust"
	"mp/run/metrics"
	"mp/test/testutil"
)

// newAuthority returns the certificate authority for a cluster secret.
func newAuthority(t *testing.T, secret string) *trust.Authority {
	t.Helper()
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// newIdentity returns an identity with the given role.
func newIdentity(t *testing.T, a *trust.Authority, role trust.Role) *trust.Identity {
	t.Helper()
	i, err := a.Identity(trust.Principal{Role: role, Name: "test"})
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// A server with TLS accepts events only from the workers of its own cluster.
func TestTLSAcceptsOnlyClusterMembers(t *testing.T) {
	t.Parallel()
	ours, theirs := newAuthority(t, "the secret of this cluster"), newAuthority(t, "the secret of another one")
	config := DefaultServerConfig(t.TempDir())
	config.TLS = newIdentity(t, ours, trust.Coordinator).ServerConfig(trust.Coordinator, trust.Worker, trust.Viewer)
	config.ReadOnly = func(c tls.ConnectionState) bool {
		p, err := trust.PeerPrincipal(c)
		return err != nil || p.Role == trust.Viewer
	}
	server, _ := startServer(t, config)
	if !strings.HasPrefix(server.URL(), "tls://") {
		t.Errorf("the server is at %s, want tls://", server.URL())
	}
	m := &memorySink{}
	reader := DefaultRecorderConfig(server.URL(), "test")
	reader.TLS = newIdentity(t, ours, trust.Coordinator).ClientConfig(trust.Coordinator)
	startRecorder(t, reader, func(string) (metrics.Sink, error) { return m, nil })
	for name, config := range map[string]*tls.Config{
		"no certificate":  {InsecureSkipVerify: true},
		"a client":        newIdentity(t, ours, trust.Client).ClientConfig(trust.Coordinator),
		"another cluster": newIdentity(t, theirs, trust.Worker).ClientConfig(trust.Coordinator),
		"system CAs":      nil,
	} {
		var log logBuffer
		c := DefaultSinkConfig(server.URL(), "j", "1")
		c.TLS, c.Logger, c.FlushTimeout = config, log.logger(), 0
		s := newSink(t, c)
		s.Emit(messageEvent(name))
		testutil.WaitUntil(t, name+": the connection failure is logged", func() bool { return strings.Contains(log.String(), "NATS is unreachable") })
		s.Close()
	}
	right := testSinkConfig(server.URL(), "j", "1")
	right.TLS = newIdentity(t, ours, trust.Worker).ClientConfig(trust.Coordinator)
	newSink(t, right).Emit(messageEvent("accepted"))
	testutil.WaitUntil(t, "the worker's event", func() bool { return m.len() > 0 })
	// A viewer can read events but not publish them.
	viewer := newIdentity(t, ours, trust.Viewer).ClientConfig(trust.Coordinator)
	var log logBuffer
	quiet := DefaultSinkConfig(server.URL(), "j", "2")
	quiet.TLS, quiet.Logger, quiet.FlushTimeout = viewer, log.logger(), 0
	newSink(t, quiet).Emit(messageEvent("from a viewer"))
	testutil.WaitUntil(t, "the viewer's event is rejected", func() bool {
		return strings.Contains(strings.ToLower(log.String()), "permissions violation")
	})
	f, err := NewFollower(FollowConfig{
		URL: server.URL(), TLS: viewer, Job: "j", Kinds: []metrics.Kind{metrics.KindMessage}, Logger: log.logger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := f.Run(ctx, func(e metrics.Event) {
		if e.Message.Text != "accepted" {
			t.Errorf("the viewer reads %q", e.Message.Text)
		}
		cancel()
	}, func() {}); err != nil || ctx.Err() != context.Canceled {
		t.Errorf("the viewer's follower ended with %v, %v", err, ctx.Err())
	}
	if all := m.all(); len(all) != 1 || all[0].Message.Text != "accepted" {
		t.Errorf("got %d events, want only the worker's", len(all))
	}
}
