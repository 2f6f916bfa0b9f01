package server_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/test/testutil"
)

// Clients and viewers can neither publish metrics nor modify the stream.
func TestClientsAndViewersOnlyReadNATS(t *testing.T) {
	t.Parallel()
	t.Run("native port", func(t *testing.T) { checkReadOnlyNATS(t, false) })
	t.Run("tunnel", func(t *testing.T) { checkReadOnlyNATS(t, true) })
}

// dialer is a nats.CustomDialer.
type dialer trust.Dialer

func (d dialer) Dial(_, address string) (net.Conn, error) { return d(context.Background(), address) }

func checkReadOnlyNATS(t *testing.T, tunnel bool) {
	a, err := trust.NewAuthority("the secret of this server", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	identity := func(role trust.Role) *trust.Identity {
		i, err := a.Identity(trust.Principal{Role: role, Name: "test"})
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	c := servertest.Config(t.TempDir())
	c.Coordinator.Trust = identity(trust.Coordinator)
	changes := []string{
		"mp.none.1.step", "$JS.API.STREAM.UPDATE.MP", "$JS.API.STREAM.PURGE.MP", "$JS.API.STREAM.MSG.DELETE.MP",
		"$JS.API.CONSUMER.DELETE.MP.recorder", "$JS.API.STREAM.DELETE.MP",
	}
	err = server.Run(t.Context(), c, func(_ context.Context, srv *server.Server) error {
		for _, role := range trust.Roles() {
			subjects, refused := changes, true
			if role == trust.Coordinator || role == trust.Worker {
				subjects, refused = changes[:1], false
			}
			url, config, err := server.NATSAccess{Trust: identity(role)}.ResolveURL(srv.NATSURL)
			if err != nil {
				return err
			}
			dial := dialer(trust.DialTCP)
			if tunnel {
				node, err := client.NewClient(client.ClientConfig{
					Addresses: []string{srv.Coordinator.Address()}, Dial: client.Dialer(identity(role), trust.Coordinator),
				})
				if err != nil {
					return err
				}
				defer node.Close()
				url, dial = "tls://"+testutil.FreeAddress(t), node.Tunnel // nothing listens there
				if plain, err := nats.Connect("nats://"+testutil.FreeAddress(t), nats.SetCustomDialer(dial)); err == nil {
					plain.Close()
					t.Errorf("a %s connected to NATS without a certificate, bypassing the role check", role)
				}
			}
			conn, err := nats.Connect(url, nats.SetCustomDialer(dial), nats.Secure(config), nats.Timeout(time.Minute), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
			if err != nil {
				return err
			}
			defer conn.Close()
			for _, subject := range subjects {
				if err := conn.Publish(subject, nil); err != nil {
					return err
				}
				if err := conn.FlushTimeout(time.Minute); err != nil { // any permission error arrives before the flush returns
					return err
				}
				last := conn.LastError()
				if got := last != nil && strings.Contains(last.Error(), subject); got != refused {
					t.Errorf("a %s publishes to %s: refused %t (%v), want %t", role, subject, got, last, refused)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// The tunnel requires the token. If a coordinator has no tunnel, the client
// connects directly.
func TestTunnelNeedsTheTokenAndFallsBack(t *testing.T) {
	t.Parallel()
	connect := func(srv *server.Server, token, url string) error {
		node, err := srv.Client(token)
		if err != nil {
			return err
		}
		defer node.Close()
		conn, err := nats.Connect(url, nats.SetCustomDialer(dialer(node.Tunnel)), nats.Timeout(time.Minute))
		conn.Close()
		return err
	}
	c := servertest.Config(t.TempDir())
	c.Coordinator.Token = "secret"
	err := server.Run(t.Context(), c, func(ctx context.Context, srv *server.Server) error {
		blocked := "nats://secret@" + testutil.FreeAddress(t)
		if err := connect(srv, "wrong", blocked); err == nil || !strings.Contains(err.Error(), "invalid token") {
			t.Errorf("with a wrong token: got %v, want it rejected", err)
		}
		without := servertest.Config(t.TempDir())
		without.NATS = server.NATSNone
		return errors.Join(connect(srv, "secret", blocked), server.Run(ctx, without, func(_ context.Context, old *server.Server) error {
			return connect(old, "", srv.NATSURL)
		}))
	})
	if err != nil {
		t.Error(err)
	}
}

func TestJobIsWarnedOfMissingJetStream(t *testing.T) {
	t.Parallel()
	plain, err := natsserver.NewServer(&natsserver.Options{Host: "127.0.0.1", Port: natsserver.RANDOM_PORT, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	plain.Start()
	t.Cleanup(plain.Shutdown)
	if !plain.ReadyForConnections(time.Minute) {
		t.Fatal("the server has not started")
	}

	c := startCluster(t, "", func(config *server.Config) { config.NATS = plain.ClientURL() })
	testutil.WaitUntil(t, "the job has a warning", func() bool {
		d, _ := client.ShowJob(t.Context(), c.client, "job-1")
		return slices.ContainsFunc(d.GetEvents(), func(e *mppb.Event) bool { return e.Warning && strings.Contains(e.Text, "JetStream") })
	})
}
