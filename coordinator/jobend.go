package coordinator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/internal/ctxtime"
	"mp/protocol/mppb"
)

// checkResults decides whether a job whose workers have finished is done, and tells the decider.
// While the files can be neither confirmed nor found lost, it warns and tries again.
func (loop *leaderLoop) checkResults(ctx context.Context, check membership.ResultCheck) {
	c := loop.c
	for warned := false; ctx.Err() == nil; ctxtime.Sleep(ctx, time.Second) {
		j, err := c.Job(check.Job)
		if err != nil || j.View != check.View {
			return
		}
		findings, err := c.Files.FindDamagedResults(ctx, j, check.Outcome)
		if err == nil && findings.Damage == "" && c.cfg.FlushLogs != nil {
			err = c.cfg.FlushLogs()
		}
		if err == nil {
			if findings.Damage == "" && c.cfg.DeliverResults != nil {
				c.cfg.DeliverResults(ctx, j, &findings)
			}
			if ctx.Err() != nil {
				return
			}
			_ = loop.post(ctx, func() { // or else the next leader checks again
				loop.decider.ResultsChecked(loop.now(), check, findings)
				loop.decisionDue = true
			})
			return
		}
		if ctx.Err() == nil && loop.yieldAfterDiskError(err) {
			return
		}
		if !warned && ctx.Err() == nil {
			warned = true
			c.Files.WarnOfFile(ctx, j.Id, j.Id+" waits until its files are stored: "+status.Convert(err).Message())
		}
	}
}

// jobPollInterval is the time between the checks of a call that waits for a job.
const jobPollInterval = 100 * time.Millisecond

// checkDelivered returns an error while an ended job is being delivered outside the cluster. A failing delivery does not
// count, because a removal may be needed to free the disk.
func (c *Coordinator) checkDelivered(job string) (err error) {
	c.fsm.read(func(s *membership.State) {
		for _, d := range s.DeliveriesOf(job) {
			if d.Target != membership.TargetReplicas && d.Failure == "" {
				err = fmt.Errorf("%s is still being copied to %s", job, s.Destinations[d.Target])
			}
		}
	})
	return err
}

// awaitRemovable blocks until checkDelivered passes, or the caller's deadline is near.
func (c *Coordinator) awaitRemovable(ctx context.Context, job string) error {
	deadline, isLimited := ctx.Deadline()
	for c.IsLeader() {
		err := c.checkDelivered(job)
		if err == nil {
			return nil
		}
		isDeadlineNear := isLimited && time.Until(deadline) < time.Second
		if isDeadlineNear || ctxtime.Sleep(ctx, jobPollInterval) != nil {
			return status.Errorf(codes.Aborted, "%v; try again, or raise --wait", err)
		}
	}
	return c.notLeader()
}

// copyWaitTimeout limits how long a client's call waits for --checkpoints.
const copyWaitTimeout = 3 * time.Second

// awaitAdoption waits briefly until a restored job has regained the later results in its copy.
func (c *Coordinator) awaitAdoption(ctx context.Context, job string) {
	timeout := copyWaitTimeout
	if deadline, isLimited := ctx.Deadline(); isLimited {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ctx.Err() == nil && slices.Contains(c.Files.ListAwaitingCopy(), job) {
		ctxtime.Sleep(ctx, jobPollInterval)
	}
}

// checkCopy returns a job, with a failing delivery if its run was delivered to --checkpoints and is no longer there.
// The run is not copied again, because its copy may have been deleted on purpose.
func (c *Coordinator) checkCopy(ctx context.Context, id string) (*mppb.Job, error) {
	j, err := c.Job(id)
	if err != nil {
		return nil, err
	}
	target := string(membership.TargetCheckpoints)
	isFailing := slices.ContainsFunc(j.Deliveries, func(d *mppb.Delivery) bool { return d.Target == target && d.Error != "" })
	if isFailing && c.cfg.RetryCopy != nil { // the store may work again
		limited, cancel := context.WithTimeout(ctx, copyWaitTimeout)
		c.cfg.RetryCopy(limited, id)
		cancel()
		if j, err = c.Job(id); err != nil {
			return nil, err
		}
	}

	isPending := slices.ContainsFunc(j.Deliveries, func(d *mppb.Delivery) bool { return d.Target == target })
	if !isPending && c.Files.MayLackCopy(ctx, id, j.Directory) {
		reason := "the copy of " + j.Directory + " is missing, outdated or unreadable"
		j.Deliveries = append(j.Deliveries, &mppb.Delivery{Target: target, Since: j.Ended, Error: reason})
	}
	return j, nil
}
