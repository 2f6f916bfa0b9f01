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

// A coordinator becomes ready by itself, and its NATS server listens where it was told to.
func TestCoordinatorBecomesReady(t *testing.T) {
	address := testutil.FreeAddress(t)
	c := servertest.Config(t.TempDir())
	c.NATSListen = address
	err := server.Run(t.Context(), c, func(ctx context.Context, h *server.Server) error {
		if !strings.HasSuffix(h.NATSURL, "//"+address) {
			t.Errorf("NATS is at %s, want %s", h.NATSURL, address)
		}
		leader, err := h.Client("")
		if err != nil {
			return err
		}
		defer leader.Close()
		if _, err := client.ShowJob(ctx, leader, "job-1"); !errors.Is(err, client.ErrRefused) { // it answers, so it leads
			t.Errorf("got %v", err)
		}
		return h.Coordinator.Ready()
	})
	if err != nil {
		t.Error(err)
	}
}
