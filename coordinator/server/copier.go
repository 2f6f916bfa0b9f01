package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/coordinator/delivery"
	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

const (
	// recheckAge is the duration of a job above which its end checks that the store still has its earlier uploads.
	recheckAge = 5 * time.Minute
	// copiedLogsTimeout limits the reading of a copy's logs.
	copiedLogsTimeout = time.Minute
)

// copier is the delivery.Sender for --checkpoints.
type copier struct {
	srv    *Server
	config Config

	// Owned by Send and Forget.
	copies      *checkpoint.Copies
	directories map[string]string // of the runs that copies has cached, by job
	warned      map[string]bool   // the jobs whose continued copy is reported
}

func newCopier(srv *Server, c Config) *copier {
	copies := checkpoint.NewCopies(c.Copies.to)
	copies.CheckFile = func(run, path string) error { return srv.Coordinator.Files.CheckFile(run, path) }
	sender := &copier{srv: srv, config: c, copies: copies, directories: map[string]string{}, warned: map[string]bool{}}
	copies.CheckOverwrite = sender.protectFinishedCopy
	return sender
}

// open opens a copy, named RUN/PATH, for a repair. Within `mp train` that must be of a checkpoint,
// because a resume rewrites the other files.
func (c *copier) open(ctx context.Context, key string) (io.ReadCloser, error) {
	if _, p, _ := strings.Cut(key, "/"); c.config.Coordinator.Embedded && files.CheckpointOf(p) == "" {
		return nil, fs.ErrNotExist
	}
	return c.config.Copies.to.Get(ctx, key)
}

func (c *copier) list(ctx context.Context, directory string) (checkpoint.CopyListing, error) {
	return checkpoint.ListCopy(ctx, c.config.Copies.to, directory)
}

func (c *copier) retry(ctx context.Context, job string) {
	c.srv.deliveries.queues[membership.TargetCheckpoints].Retry(ctx, job)
}

// mergeCopiedLogs adds the events in a run's copy to its logs, which have no checksum for a repair until
// they are final. The caller reports what is still missing.
func (c *copier) mergeCopiedLogs(ctx context.Context, log *runLog) {
	ctx, cancel := context.WithTimeout(ctx, copiedLogsTimeout)
	defer cancel()
	if !checkpoint.NewCopies(c.config.Copies.to).IsOwnedBy(ctx, log.run, log.uid) {
		return
	}
	for _, name := range rundir.LogFiles() {
		r, err := c.open(ctx, log.run+"/"+name)
		if err != nil {
			continue
		}
		_ = metrics.Scan(r, func(e metrics.Event) {
			if e.SampleImage == nil { // the log lacks its pixels
				log.merge(e)
			}
		})
		r.Close()
	}
}

func (c *copier) Send(ctx context.Context, a delivery.Attempt) error {
	j, err := c.srv.findRunOwner(a.Job)
	if j == nil {
		return err
	}
	if client.IsActive(j.State) && slices.Contains(c.srv.Coordinator.Files.ListAwaitingCopy(), j.Id) {
		return nil // its copy may be newer
	}
	c.directories[a.Job] = j.Directory
	hasOldUploads := time.Since(time.Unix(0, j.Started)) > recheckAge
	if a.IsAwaited && hasOldUploads && !a.IsRetry {
		c.copies.Forget(j.Directory)
	}

	// Damaged logs must not replace their copy, but a node that is stopping has no time to read it.
	if c.config.Replicate && !a.IsStopping && slices.Contains(c.srv.Coordinator.Files.OpenLogs(), a.Job) {
		_ = c.srv.repairRun(a.Job) // the checkpoints of a failing disk are copied regardless
	}

	completesRun := a.IsPending && !client.IsActive(j.State)
	var incomplete error
	if completesRun {
		incomplete = c.srv.gatherRun(ctx, j.Id, func(k rundir.Kind) bool { return k != rundir.Other })
	}

	err = c.copyRun(ctx, j, a)
	outcome := " is copied to " + c.config.Copies.destination
	if c.isSuperseded(ctx, j, err) {
		c.warnOfContinuation(ctx, j)
		outcome = " is superseded in " + c.config.Copies.destination
		err = nil
	}
	if err := errors.Join(err, incomplete); err != nil || !completesRun {
		return err
	}
	return c.markDone(ctx, a.Job, outcome)
}

// isSuperseded reports whether a copy was refused with err because another run has continued it after the job's end.
// Such a job was copied completely, even if a restored cluster does not know that.
func (c *copier) isSuperseded(ctx context.Context, j *mppb.Job, err error) bool {
	return errors.Is(err, checkpoint.ErrContinued) && c.hasEndedInCopy(ctx, j.Directory, j.Uid)
}

// warnOfContinuation reports once that a job is no longer copied.
func (c *copier) warnOfContinuation(ctx context.Context, j *mppb.Job) {
	if c.warned[j.Id] {
		return
	}
	c.warned[j.Id] = true
	text := fmt.Sprintf("%s is no longer copied to %s: another run has continued its finished copy there", j.Id, c.config.Copies.destination)
	c.warn(ctx, j, text, "that run is left unchanged; mp jobs fetch and backups have this one")
}

// warn adds a warning to a job's events or, if its logs are final, to this node's log.
func (c *copier) warn(ctx context.Context, j *mppb.Job, text, advice string) {
	note := membership.Note{Topic: membership.TopicCopy, Job: j.Id, Warning: true, Text: text, Advice: advice}
	if !client.IsActive(j.State) || !c.srv.Coordinator.AddNote(ctx, note) {
		c.config.Log.Warn(text, "advice", advice)
	}
}

func (c *copier) Forget(job string) {
	c.copies.Forget(c.directories[job])
	delete(c.directories, job)
}

// copyRun copies a run if it has a new checkpoint or is at rest.
func (c *copier) copyRun(ctx context.Context, j *mppb.Job, a delivery.Attempt) error {
	dir := filepath.Join(c.config.Coordinator.RunsDir, j.Directory)
	hasLostOwner := fspath.Exists(dir) && !fspath.Exists(filepath.Join(dir, rundir.RunFile))
	if hasLostOwner { // its own copy would count as that of another run
		if err := c.srv.Coordinator.Files.ClaimRun(j.Directory); err != nil {
			c.srv.Coordinator.ReportWriteError(err)
			return err
		}
	}

	_, err := c.copies.Sync(ctx, dir, checkpointsToKeep(j))
	isAtRest := a.IsStopping || a.IsAwaited || j.State != mppb.Job_RUNNING
	needsAllFiles := isAtRest || a.IsRetry
	if err != nil || !needsAllFiles || !fspath.Exists(dir) {
		return err
	}
	return c.copies.SyncRest(ctx, dir)
}

// markDone ends the state "copying" of a job whose run has been copied. outcome follows the job's ID in the event.
func (c *copier) markDone(ctx context.Context, job, outcome string) error {
	j, err := c.srv.Coordinator.Job(job)
	if err != nil || !j.Uncopied {
		return err
	}
	latest, err := checkpoint.LatestMeta(filepath.Join(c.config.Coordinator.RunsDir, j.Directory))
	if err != nil || latest.Epoch < int(j.GetOutcome().GetEpochs()) {
		return fmt.Errorf("the final checkpoint of %s is missing from the coordinators", j.Directory)
	}

	text := job + outcome + ", and done"
	isRecorded := c.srv.Coordinator.AddNote(ctx, membership.Note{Topic: membership.TopicCopy, Job: job, Copied: true, Text: text})
	if !isRecorded && c.srv.Coordinator.IsLeader() { // any other node cannot complete the delivery either
		return fmt.Errorf("cannot record that %s is copied", job)
	}
	return nil
}
