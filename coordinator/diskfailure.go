package coordinator

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
)

// yieldAfterDiskError transfers the leadership after the disk failed to store a run file, because only the
// leader receives uploads. It reports whether it did. It tries rarely, in case all disks fail.
func (loop *leaderLoop) yieldAfterDiskError(err error) bool {
	c := loop.c
	due := c.nextYield.Load()
	mayYield := len(c.otherPeers()) > 0 && int64(c.elapsed()) >= due
	if !mayYield || !c.nextYield.CompareAndSwap(due, int64(c.elapsed()+c.timeouts.StuckAfter)) {
		return false
	}
	c.log.Warn("cannot store run files; transferring leadership", "error", status.Convert(err).Message())
	if c.transferLeadership(loop.raft) != nil {
		c.nextYield.Store(int64(c.elapsed() + 2*c.timeouts.FailAfter))
		return false
	}
	return true
}

// ReportWriteError makes a leader step down if its disk failed to write a run's file. For a log it must do so while the
// workers still have the events, which they then send to the next leader. Other errors and nil are ignored.
func (c *Coordinator) ReportWriteError(err error) {
	if !runfiles.IsDiskFailure(err) && errors.As(err, new(syscall.Errno)) {
		err = c.Files.FileError("a run's file", err)
	}
	if loop := c.leading.Load(); loop != nil && runfiles.IsDiskFailure(err) {
		loop.yieldAfterDiskError(err)
	}
}

// reportLogOutage adds a warning to the cluster's events if this node's raft log has been unwritable.
func (loop *leaderLoop) reportLogOutage(ctx context.Context) {
	if o := loop.c.logs.takeOutage(); o != (outage{}) {
		loop.propose(ctx, membership.Command{Note: &membership.Note{
			Topic: membership.TopicLeader, Warning: true, OutageSeconds: o.length.Seconds(),
			Text:   fmt.Sprintf("coordinator %s could not write its raft log for %s: %s", loop.c.cfg.ID, o.length, o.cause),
			Advice: "free up space in " + loop.c.cfg.DataDir + " on its host",
		}})
	}
}
