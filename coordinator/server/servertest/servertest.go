// Package servertest configures a coordinator process for tests.
package servertest

import (
	"log/slog"
	"path/filepath"
	"time"

	"mp/coordinator"
	"mp/coordinator/server"
)

// Config is a single coordinator on a free port of this machine, with its own NATS server and its files in dir.
func Config(dir string) server.Config {
	c := coordinator.DefaultConfig()
	c.Listen = "127.0.0.1:0"
	c.DataDir = filepath.Join(dir, "raft")
	c.RunsDir = filepath.Join(dir, "runs")
	c.FailAfter = 2 * time.Second
	return server.Config{Coordinator: c, NATS: server.NATSEmbedded, NATSDir: filepath.Join(dir, "nats"), Log: slog.New(slog.DiscardHandler)}
}
