package coordinator

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
)

// A connection in memory has no owner, like a socket that its client has closed.
func TestUnknownUserIsLoggedUnlessItHungUp(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		log := &logBuffer{}
		c := nw.newCluster(t, 1, func(cfg *Config) {
			cfg.LocalUser = true
			cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
		})
		conn, err := grpc.NewClient("passthrough:///"+c.leader().cfg.Listen,
			grpc.WithContextDialer(nw.dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		isLogged := func() bool {
			time.Sleep(time.Second)
			log.mu.Lock()
			defer log.mu.Unlock()
			return strings.Contains(log.text.String(), "rejected a call")
		}

		ctx, hangUp := context.WithCancel(t.Context())
		go mppb.NewClusterClient(conn).Status(ctx, &mppb.StatusRequest{})
		synctest.Wait()
		hangUp()
		if isLogged() {
			t.Error("a caller that hung up was logged")
		}

		_, err = mppb.NewClusterClient(conn).Status(t.Context(), &mppb.StatusRequest{})
		if status.Code(err) != codes.Unauthenticated || !isLogged() {
			t.Errorf("got %v, want a rejection in the log", err)
		}
	})
}
