package coordinator

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/ctxtime"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// This file compares the replicas of logs that are not recorded yet, and so have no checksum.

// logRepairTime limits the wait for the events that peers send again.
const logRepairTime = 5 * time.Second

// completeLogs repairs the leader's unrecorded files of a job before a client lists them.
// If its disk prevents that, it transfers the leadership and returns a redirect.
func (c *Coordinator) completeLogs(ctx context.Context, job string) error {
	loop := c.leading.Load()
	if loop == nil || c.cfg.RepairRun == nil || !slices.Contains(c.OpenLogs(), job) {
		return nil
	}
	for start := time.Now(); ctx.Err() == nil; ctxtime.Sleep(ctx, 2*tailInterval) {
		err := c.cfg.RepairRun(job)
		if j, _ := c.Job(job); err == nil && (j.GetState() == mppb.Job_RUNNING || c.hasPeersEvents(ctx, job)) {
			return nil
		}
		if err == nil && time.Since(start) < logRepairTime {
			continue
		}
		if loop.yieldAfterDiskError(c.fileError("the run of "+job, cmp.Or(err, errors.New("its logs lack events of other coordinators")))) {
			return c.notLeader()
		}
		break // the checkpoints of a full disk must remain available
	}
	return nil
}

// hasPeersEvents reports whether this node's unrecorded logs of a job have the events of all reachable peers,
// and so may replace their logs.
func (c *Coordinator) hasPeersEvents(ctx context.Context, job string) bool {
	for _, name := range rundir.LogFiles() {
		log := &mppb.FileName{Job: job, Path: name}
		wanted := eventSet{}
		for _, p := range c.otherPeers() {
			theirs, _ := c.readEventSet(ctx, p, log)
			maps.Copy(wanted, theirs)
		}
		if len(wanted) == 0 {
			continue
		}
		if own, _ := c.readEventSet(ctx, Peer{ID: c.cfg.ID, Address: c.address}, log); !own.includes(wanted) {
			return false
		}
	}
	return true
}

// eventSet holds events by their Identity.
type eventSet map[uint64]bool

func (s eventSet) includes(other eventSet) bool {
	for id := range other {
		if !s[id] {
			return false
		}
	}
	return true
}

// readEventSet returns the valid events in a node's log. A missing log has none.
func (c *Coordinator) readEventSet(ctx context.Context, p Peer, log *mppb.FileName) (eventSet, error) {
	r, w := io.Pipe()
	var reading sync.WaitGroup
	events := eventSet{}
	reading.Go(func() {
		defer r.Close()
		for e := range metrics.NewLines(r).Events() {
			events[e.Identity()] = true
		}
	})
	err := c.readFromPeer(ctx, p, log, client.Receiver{
		Start: func(*mppb.FileState) error { return nil },
		Write: func(data []byte) error { _, err := w.Write(data); return err },
	})
	w.Close()
	reading.Wait()
	if status.Code(err) == codes.NotFound {
		return events, nil
	}
	return events, err
}
