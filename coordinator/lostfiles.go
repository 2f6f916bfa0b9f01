package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
)

// This file handles recorded files of which no source has an intact replica.

// handleLoss reports a lost file once. If a running job could resume from the file's checkpoint, it
// discards that checkpoint, so that the job uses the previous one. The files of other jobs stay
// recorded, because a disk or a copy may yet return.
func (loop *leaderLoop) handleLoss(ctx context.Context, w missingFile, lost *lostError) {
	c := loop.c
	name := files.CheckpointOf(w.file.Path)
	discard := false
	patience := c.timeouts.Window
	c.fsm.read(func(s *membership.State) {
		j := s.Job(w.job)
		if j == nil || name == "" {
			return
		}
		isBest := slices.ContainsFunc(j.Checkpoints, func(saved membership.StoredCheckpoint) bool { return saved.Name == name && saved.Best })
		discard = !isBest && j.State == membership.JobRunning
		if newestOther(j, name) != "" { // little training is at stake
			patience = c.timeouts.StuckAfter
		}
	})
	if !lost.isCertain() && c.mirror.missingFor(w) < patience {
		return
	}
	if discard {
		c.discardLostCheckpoint(ctx, lost)
	} else if c.mirror.markLost(w) {
		c.warnOfFile(ctx, w.job, lost.Error())
	}
}

// newestOther returns the newest resumable checkpoint of a job other than the named one, or "".
func newestOther(j *membership.Job, name string) string {
	for _, saved := range slices.Backward(j.Checkpoints) {
		if !saved.Best && saved.Name != name {
			return saved.Name
		}
	}
	return ""
}

// discardLostCheckpoint discards the checkpoint of a lost file and reports it, if this node is the leader.
func (c *Coordinator) discardLostCheckpoint(ctx context.Context, lost *lostError) {
	loop := c.leading.Load()
	name := files.CheckpointOf(lost.path)
	f, _ := c.findFile(lost.job, lost.path)
	if loop == nil || name == "" || f.record.Path == "" { // it may have been pruned
		return
	}
	if err := loop.discardCheckpoint(ctx, lost.job, name); err != nil {
		c.log.Warn("cannot discard a damaged checkpoint", "job", lost.job, "checkpoint", name, "error", err)
		return
	}
	left := "the job has no other checkpoint to resume from"
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(lost.job); j != nil && j.LatestCheckpoint() != nil {
			left = "the latest checkpoint is " + j.LatestCheckpoint().Name
		}
	})
	c.warnOfFile(ctx, lost.job, fmt.Sprintf("%v; its checkpoint was discarded, and %s", lost, left))
}

// discardCheckpoint removes a checkpoint from the replicated state, and so from all disks. A pointer to
// it moves to the previous checkpoint, or is no longer recorded.
func (loop *leaderLoop) discardCheckpoint(ctx context.Context, job, name string) error {
	c := loop.c
	return c.mirror.withLock(ctx, files.LatestPointer, func() error {
		var pointers, removals []*membership.File
		err := c.withJob(job, func(_ *membership.State, j *membership.Job) {
			previous := newestOther(j, name)
			for _, f := range j.Files {
				pointsToIt := isPointer(f.Path) && f.SHA256 == pointerFile(f.Path, name).SHA256
				switch {
				case pointsToIt && f.Path == files.LatestPointer && previous != "": // the mirror writes it
					pointers = append(pointers, &membership.File{Job: job, Node: c.cfg.ID, File: pointerFile(f.Path, previous)})
				case pointsToIt || files.CheckpointOf(f.Path) == name:
					removals = append(removals, &membership.File{Job: job, File: membership.FileState{Path: f.Path}})
				}
			}
		})
		for _, change := range append(pointers, removals...) {
			if err == nil {
				_, err = loop.propose(ctx, membership.Command{File: change}) // it is rejected if the file was pruned meanwhile
			}
		}
		c.mirror.removePrunedLocked() // before a worker uploads the same name again
		return err
	})
}

// checkpointFiles returns the recorded files of a checkpoint, with the manifest last.
func (c *Coordinator) checkpointFiles(job, name string) (all []membership.FileState) {
	_ = c.withJob(job, func(_ *membership.State, j *membership.Job) { // an unknown job has no files
		for _, f := range j.Files {
			if name != "" && files.CheckpointOf(f.Path) == name {
				all = append(all, f)
			}
		}
	})
	slices.SortStableFunc(all, func(a, b membership.FileState) int { return CompareUploadOrder(a.Path, b.Path) })
	return all
}

// hasIntactTarget reports whether a pointer names a recorded checkpoint of which this node has every file.
func (c *Coordinator) hasIntactTarget(job string, pointer fileLookup) bool {
	all := c.checkpointFiles(job, c.pointerTarget(job, pointer.record))
	isMissing := func(f membership.FileState) bool { return c.mirror.verifyLocal(pointer.directory, f) != nil }
	return len(all) > 0 && !slices.ContainsFunc(all, isMissing)
}

// countFilesAtRisk counts the recorded files that some coordinator lacks, as far as this node knows, and
// those that it found to be lost as the leader.
func (c *Coordinator) countFilesAtRisk() (underReplicated, lost int) {
	peers := c.otherPeers()
	for _, w := range c.mirror.listRecorded() {
		failure := c.mirror.failureOf(w)
		lacksFile := func(p Peer) bool { return !slices.Contains(w.file.Nodes, p.ID) }
		if !failure.since.IsZero() || slices.ContainsFunc(peers, lacksFile) {
			underReplicated++
		}
		if failure.lost {
			lost++
		}
	}
	return underReplicated, lost
}

// yieldAfterDiskError transfers the leadership if err is a disk's failure to store an upload, because only the
// leader receives uploads. It reports whether it did. It tries rarely, in case all disks fail.
func (loop *leaderLoop) yieldAfterDiskError(err error) bool {
	c := loop.c
	due := c.nextYield.Load()
	mayYield := errors.As(err, new(diskFailure)) && len(c.otherPeers()) > 0 && int64(c.elapsed()) >= due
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

// ReportLogError makes a leader step down whose disk failed to write a run's log. It must do so while the workers
// still have the events, which they then send to the next leader.
func (c *Coordinator) ReportLogError(err error) {
	if loop := c.leading.Load(); loop != nil && errors.As(err, new(syscall.Errno)) {
		loop.yieldAfterDiskError(c.fileError("a run's log", err))
	}
}

// diskFailure marks a gRPC status error that this node's disk caused.
type diskFailure struct{ error }

func (e diskFailure) GRPCStatus() *status.Status { return status.Convert(e.error) }
