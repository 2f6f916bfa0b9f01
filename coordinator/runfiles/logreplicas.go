package runfiles

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/ctxtime"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// This file compares the replicas of logs that are not recorded yet, and so have no checksum.

// logRepairTime limits the wait for the events that peers send again.
const logRepairTime = 5 * time.Second

// CompleteLogs repairs the leader's unrecorded files of a job before a client lists them.
// Its error may pass IsDiskFailure.
func (svc *Service) CompleteLogs(ctx context.Context, job string) error {
	if svc.cfg.RepairRun == nil || !slices.Contains(svc.OpenLogs(), job) {
		return nil
	}
	for start := time.Now(); ctx.Err() == nil; ctxtime.Sleep(ctx, 2*tailInterval) {
		if err := svc.cfg.RepairRun(job); err != nil {
			return svc.FileError("the run of "+job, err)
		}
		isRunning := false
		svc.node.ReadState(func(s *membership.State) {
			j := s.Job(job)
			isRunning = j != nil && j.State == membership.JobRunning
		})
		if isRunning || svc.hasPeersEvents(ctx, job) {
			return nil
		}
		if time.Since(start) >= logRepairTime {
			return svc.FileError("the run of "+job, errors.New("its logs lack events of other coordinators"))
		}
	}
	return nil
}

// hasPeersEvents reports whether this node's unrecorded logs of a job have the events of all reachable peers,
// and so may replace their logs.
func (svc *Service) hasPeersEvents(ctx context.Context, job string) bool {
	for _, name := range rundir.LogFiles() {
		log := &mppb.FileName{Job: job, Path: name}
		wanted := eventSet{}
		for _, p := range svc.otherPeers() {
			theirs, _ := svc.readEventSet(ctx, p, log)
			maps.Copy(wanted, theirs)
		}
		if len(wanted) == 0 {
			continue
		}
		if own, _ := svc.readEventSet(ctx, rpc.Peer{ID: svc.cfg.ID, Address: svc.cfg.Address}, log); !own.includes(wanted) {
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
func (svc *Service) readEventSet(ctx context.Context, p rpc.Peer, log *mppb.FileName) (eventSet, error) {
	r, w := io.Pipe()
	var reading sync.WaitGroup
	events := eventSet{}
	reading.Go(func() {
		defer r.Close()
		for e := range metrics.NewLines(r).Events() {
			events[e.Identity()] = true
		}
	})
	err := svc.readFromPeer(ctx, p, log, client.Receiver{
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
