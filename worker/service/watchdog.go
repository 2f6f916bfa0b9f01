package service

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"mp/protocol/client"
	"mp/run/job"
)

// Watchdog stops a worker whose coordinators are gone, for batch jobs in which nothing would restart them.
type Watchdog struct {
	Timeout time.Duration // 0: disabled
	Command string        // run by the shell on a timeout; may be empty
	Output  io.Writer     // of Command
}

// Guard calls run, and cancels it once none of the comma-separated coordinators has accepted a
// connection for the timeout. In that case it returns the timeout error instead of run's.
func (w Watchdog) Guard(ctx context.Context, coordinators string, run func(context.Context) error) error {
	switch {
	case w.Timeout == 0 && w.Command == "":
		return run(ctx)
	case w.Timeout < time.Second:
		return fmt.Errorf("%w: --coordinator-timeout %s: must be at least 1s, or 0 without --on-coordinator-timeout", job.ErrConfig, w.Timeout)
	}
	addresses, err := client.ParseAddresses(coordinators)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	watching, stop := context.WithCancel(ctx)
	group.Go(func() error { return w.probeCoordinators(watching, addresses) })
	result := run(ctx)
	stop()
	if err := group.Wait(); err != nil {
		return err
	}
	return result
}

// probeCoordinators dials the addresses periodically. It returns nil when ctx is done. After the
// timeout it runs Command and returns an error. It counts failed attempts instead of measuring
// time, because time also passes while a batch job is suspended.
func (w Watchdog) probeCoordinators(ctx context.Context, addresses []string) error {
	const probes = 4
	tick := time.NewTicker(w.Timeout / probes)
	defer tick.Stop()
	isReachable := func(address string) bool {
		conn, err := (&net.Dialer{Timeout: w.Timeout / probes}).DialContext(ctx, "tcp", address)
		return err == nil && conn.Close() == nil
	}
	for failed := 0; failed < probes; {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		failed++
		if slices.ContainsFunc(addresses, isReachable) {
			failed = 0
		}
		if ctx.Err() != nil {
			return nil
		}
	}
	err := fmt.Errorf("no coordinator was reachable for %s (--coordinator-timeout)", w.Timeout)
	if w.Command != "" {
		c := exec.Command("/bin/sh", "-c", "trap '' PIPE; "+w.Command) // Output may be a closed pipe
		c.Stdout = w.Output
		c.Stderr = w.Output
		if runErr := c.Run(); runErr != nil {
			return fmt.Errorf("%w; run --on-coordinator-timeout: %w", err, runErr)
		}
	}
	return err
}
