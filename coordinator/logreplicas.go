package coordinator

import (
	"context"
	"io"
	"maps"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/metrics"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/rundir"
)

// This file compares the replicas of logs that are not recorded yet, and so have no checksum.

// hasPeersEvents reports whether this node's unrecorded logs of a job have the events of all reachable peers,
// and so may replace their logs.
func (c *Coordinator) hasPeersEvents(ctx context.Context, job string) bool {
	for _, name := range rundir.LogFiles() {
		log, wanted := &mppb.FileName{Job: job, Path: name}, eventSet{}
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
	if reading.Wait(); status.Code(err) == codes.NotFound {
		return events, nil
	}
	return events, err
}
