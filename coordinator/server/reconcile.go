package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"mp/coordinator/files"
	"mp/internal/bounded"
	"mp/internal/ctxtime"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

// After a restore, the leader adopts what the copies in --checkpoints have gained since the backup. Otherwise a job that
// has finished meanwhile would be trained again, possibly to other weights.

const (
	reconcileInterval    = 100 * time.Millisecond
	maxReconcileInterval = 5 * time.Second // after failures
	downloadIdleTimeout  = time.Minute
)

// reconcileCopies compares the restored jobs with their copies until ctx is done.
func (c *copier) reconcileCopies(ctx context.Context) error {
	warned := map[string]bool{}
	for pause := reconcileInterval; ctx.Err() == nil; ctxtime.Sleep(ctx, pause) {
		if c.reconcileJobs(ctx, warned) {
			pause = reconcileInterval
		} else {
			pause = min(2*pause, maxReconcileInterval)
		}
	}
	return nil
}

// reconcileJobs makes one attempt for each waiting job, and returns false if any failed. warned has the jobs whose
// failure is reported.
func (c *copier) reconcileJobs(ctx context.Context, warned map[string]bool) bool {
	hasFailed := false
	isAnyHeld := false
	for _, job := range c.srv.Coordinator.Files.ListAwaitingCopy() {
		j, err := c.srv.Coordinator.Job(job)
		if err != nil || !c.srv.Coordinator.IsLeader() || ctx.Err() != nil {
			break
		}
		if isAnyHeld && !client.IsActive(j.State) { // the timeouts of ended jobs must not delay the next attempt
			break
		}

		err = c.reconcileJob(ctx, j)
		if err == nil {
			continue
		}
		hasFailed = true
		isAnyHeld = client.IsActive(j.State)
		if !warned[job] {
			warned[job] = true
			c.warnOfCopy(ctx, j, err, "the leader keeps retrying")
		}
	}
	return !hasFailed
}

// warnOfCopy reports that a job's copy cannot be adopted.
func (c *copier) warnOfCopy(ctx context.Context, j *mppb.Job, cause error, advice string) {
	text := fmt.Sprintf("the restored %s cannot adopt its copy in %s: %v", j.Id, c.config.Copies.destination, cause)
	c.warn(ctx, j, text, advice)
}

// reconcileJob adopts a job's copy, and ends the job's wait unless another attempt may succeed.
func (c *copier) reconcileJob(ctx context.Context, j *mppb.Job) error {
	err := c.adoptCopy(ctx, j)
	switch {
	case errors.Is(err, checkpoint.ErrOtherRun): // mp train has continued its directory
	case errors.Is(err, checkpoint.ErrFormat):
		c.warnOfCopy(ctx, j, err, "it continues from the restored state")
	case err != nil:
		return err
	}
	return c.srv.Coordinator.Files.MarkReconciled(ctx, []string{j.Id})
}

// adoptCopy adds the newer checkpoints, events and results of a job's copy to its run.
func (c *copier) adoptCopy(ctx context.Context, j *mppb.Job) error {
	runs := c.srv.Coordinator.Files
	copies := checkpoint.NewCopies(c.config.Copies.to)
	reading, cancel := transfer.WithIdleTimeout(ctx, downloadIdleTimeout)
	defer cancel()
	progress, isOwn, err := copies.ReadProgress(reading, j.Directory, j.Uid)
	if err != nil || !isOwn {
		return err
	}

	// The name is fixed, so that the next attempt deletes what a crash has left.
	scratch := filepath.Join(c.config.Coordinator.RunsDir, ".adopting-"+c.config.Coordinator.ID)
	download := filepath.Join(scratch, j.Directory)
	if err := errors.Join(files.CheckElement(j.Directory), os.RemoveAll(scratch)); err != nil {
		return err
	}
	defer os.RemoveAll(scratch)

	isBehind := runs.IsBehind(j.Id, progress)
	var damaged []error
	if isBehind {
		_, damaged, err = copies.Restore(reading, j.Directory, download)
	} else {
		damaged, err = copies.RestoreFiles(reading, j.Directory, download, func(p string) bool { return runs.LacksResult(j.Id, p) })
	}
	if err != nil {
		return err
	}
	if len(damaged) > 0 {
		c.config.Log.Warn("a part of a restored job's copy is damaged", "job", j.Id, "error", errors.Join(damaged...))
	}

	if isBehind {
		if err := c.mergeDownloadedLogs(j.Id, download); err != nil { // first, because they name the job's device type
			return err
		}
		if err := runs.AdoptCheckpoints(ctx, j, download); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(download, perm.Dir); err != nil { // there may have been nothing to download
		return err
	}
	return runs.AdoptResults(ctx, j, download)
}

// mergeDownloadedLogs adds the events and sample images of the run in dir to a job's run.
func (c *copier) mergeDownloadedLogs(job, dir string) error {
	log, err := c.srv.Runs.open(job)
	if err != nil || log == nil {
		return err
	}
	defer log.Close()

	tail := metrics.Tail{Dir: dir}
	return tail.Read(func(e metrics.Event) error {
		if image := e.SampleImage; image != nil {
			if rundir.KindOf(image.File) != rundir.SampleImage {
				return nil
			}
			png, err := bounded.ReadFile(filepath.Join(dir, image.File), metrics.MaxSampleImageBytes)
			if err != nil { // earlier releases copied images only when a job stopped
				return nil
			}
			image.PNG = png
		}
		log.merge(e)
		return log.Err()
	})
}
