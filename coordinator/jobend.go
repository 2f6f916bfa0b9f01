package coordinator

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/ctxtime"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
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
		findings, err := c.findDamagedResults(ctx, j, check.Outcome)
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
		if ctx.Err() == nil && loop.yieldAfterDiskError(diskFailure{err}) {
			return
		}
		if !warned && ctx.Err() == nil {
			warned = true
			c.warnOfFile(ctx, j.Id, j.Id+" waits until its files are stored: "+status.Convert(err).Message())
		}
	}
}

// findDamagedResults hashes a job's inputs and its final and best checkpoints, and repairs them from
// other replicas. An earlier release or an earlier `mp train` may have lost files that training
// does not need; those are only warnings.
func (c *Coordinator) findDamagedResults(ctx context.Context, j *mppb.Job, outcome membership.Outcome) (findings membership.ResultFindings, err error) {
	var promised []membership.FileState
	latest := ""
	wasUpgraded := false
	err = c.withJob(j.Id, func(_ *membership.State, j *membership.Job) {
		latest = newestOther(j, "")
		hasOtherVersion := j.Version != "" && j.Version != c.cfg.Version
		wasUpgraded = len(j.FormerVersions) > 0 || hasOtherVersion
		intermediate := listIntermediate(j)
		promised = slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool {
			return files.IsDataset(f.Path) || slices.Contains(intermediate, files.CheckpointOf(f.Path))
		})
	})
	if err != nil {
		return findings, err
	}
	slices.SortStableFunc(promised, func(a, b membership.FileState) int { return CompareUploadOrder(a.Path, b.Path) })

	isBestInherited := c.cfg.ResumedEpochs > 0 && int(outcome.BestEpoch) <= c.cfg.ResumedEpochs
	toleratesLoss := wasUpgraded || isBestInherited
	var damage []string
	for _, f := range promised {
		c.mirror.forget(j.Directory, f.Path)
		err := c.mirror.ensureLocal(ctx, j.Id, j.Directory, f)
		isTolerated := toleratesLoss && files.CheckpointOf(f.Path) != latest
		isDispensable := rundir.IsSplitRecord(f.Path) || isTolerated
		if lost, ok := errors.AsType[*lostError](err); ok && isDispensable {
			findings.Warnings = append(findings.Warnings, lost.Error())
		} else if ok {
			damage = append(damage, lost.Error())
		} else if err != nil {
			return findings, err
		}
	}
	if len(damage) > 0 {
		return membership.ResultFindings{Damage: strings.Join(damage, "; ")}, nil
	}

	// The state does not tell whether these are the right checkpoints, nor list those of an earlier `mp train`.
	dir := filepath.Join(c.cfg.RunsDir, j.Directory)
	switch err := checkpoint.CheckResults(dir, int(outcome.Epochs), int(outcome.BestEpoch)); {
	case err == nil:
	case toleratesLoss && checkpoint.CheckResults(dir, int(outcome.Epochs), 0) == nil:
		findings.IsBestLost = true
		findings.Warnings = append(findings.Warnings, "its best checkpoint is lost")
	default:
		findings.Damage = err.Error()
	}
	return findings, nil
}

// CheckFile returns an error if a recorded file of a run directory is damaged on this node.
func (c *Coordinator) CheckFile(directory, p string) error {
	job := ""
	c.fsm.read(func(s *membership.State) { job = ownerOf(s, directory).Job })
	f, err := c.findFile(job, p)
	if err != nil || f.record.Path == "" || c.cfg.Embedded { // `mp train` rewrites its files when it resumes
		return nil
	}
	return c.mirror.verifyLocal(directory, f.record)
}

// awaitRemovable blocks until Config.PrepareRemoval agrees, or the caller's deadline is near.
func (c *Coordinator) awaitRemovable(ctx context.Context, job string) error {
	var ended *mppb.Job
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil && j.State.Ended() {
			ended = fromJob(s, j)
		}
	})
	if ended == nil || c.cfg.PrepareRemoval == nil {
		return nil
	}
	deadline, isLimited := ctx.Deadline()
	for c.IsLeader() {
		err := c.cfg.PrepareRemoval(ended)
		if err == nil {
			return nil
		}
		isDeadlineNear := isLimited && time.Until(deadline) < time.Second
		if isDeadlineNear || ctxtime.Sleep(ctx, tailInterval) != nil {
			return status.Errorf(codes.Aborted, "%v; try again, or raise --wait", err)
		}
	}
	return c.notLeader()
}
