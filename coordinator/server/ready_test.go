package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/protocol/client"
	"mp/test/testutil"
)

// A single coordinator becomes ready, and its NATS server listens on the configured address.
func TestCoordinatorBecomesReady(t *testing.T) {
	address := testutil.FreeAddress(t)
	c := servertest.Config(t.TempDir())
	c.NATSListen = address
	err := server.Run(t.Context(), c, func(ctx context.Context, srv *server.Server) error {
		if !strings.HasSuffix(srv.NATSURL, "//"+address) {
			t.Errorf("NATS is at %s, want %s", srv.NATSURL, address)
		}
		leader, err := srv.Client("")
		if err != nil {
			return err
		}
		defer leader.Close()
		if _, err := client.ShowJob(ctx, leader, "job-1"); !errors.Is(err, client.ErrRefused) { // only a leader responds
			t.Errorf("got %v", err)
		}
		return srv.Coordinator.Ready()
	})
	if err != nil {
		t.Error(err)
	}
}
