package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/protocol/client"
	"mp/protocol/health"
	"mp/run/metrics"
	"mp/worker"
)

// Config is a worker's configuration and its connections to monitoring.
type Config struct {
	Worker    worker.Config // Run sets Sinks, Host and Machine
	NATSCreds string        // credentials file for an external NATS server; may be empty
	Monitor   *health.Monitor
	Scraped   bool                 // Monitor serves /metrics, so the worker's events must also update them
	OnCreate  func(*worker.Worker) // optional; receives the worker before it runs
}

// Run runs a worker until the cluster stops it. When ctx is done, the worker drains and Run returns
// exitcode.ErrDrained.
func Run(ctx context.Context, config Config) error {
	c := config.Worker
	c.Host = client.HostName()
	c.Machine = machineID()
	exporter := newMetricsExporter(c.Version)
	tunnel := func(ctx context.Context, address string) (net.Conn, error) {
		return exporter.node.DialNATS(ctx, address)
	}
	c.Sinks = natsSinks(server.NATSAccess{File: config.NATSCreds, Trust: c.Trust, Dial: tunnel}, c.Logger)
	if config.Scraped {
		c.Sinks = exporter.wrapSinks(c.Sinks)
	}
	node, err := worker.New(ctx, c)
	if err != nil {
		return err
	}
	defer node.Close()
	if config.OnCreate != nil {
		config.OnCreate(node)
	}
	exporter.node = node
	config.Monitor.SetReadinessCheck(node.Ready)
	config.Monitor.SetHandlers(func(context.Context) error { return node.Alive() }, exporter.registry.Handler())
	defer context.AfterFunc(ctx, node.Drain)()
	_, err = node.Run(context.WithoutCancel(ctx))
	if errors.Is(err, worker.ErrDrained) {
		return fmt.Errorf("%w: %w", exitcode.ErrDrained, err)
	}
	return err
}

// machineID identifies the processes that share this machine's files and devices. The host name
// distinguishes containers, and the boot ID distinguishes machines with the same name.
func machineID() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return client.HostName()
	}
	return client.HostName() + "/" + strings.TrimSpace(string(boot))
}

// natsSinks returns a factory of sinks that publish a worker's events to NATS. They discard events
// if the coordinator has no NATS server.
func natsSinks(a server.NATSAccess, log *slog.Logger) sinkFactory {
	return func(url, job string, worker uint64) (metrics.Sink, error) {
		if url == "" {
			return metrics.NewFanout(), nil
		}
		return a.Sink(url, job, strconv.FormatUint(worker, 10), log)
	}
}
