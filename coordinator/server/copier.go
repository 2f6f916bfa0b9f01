package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

const (
	// finalCopyTimeout is how long a shutdown retries a copy that makes no progress.
	finalCopyTimeout = time.Minute
	// recheckAge is the duration of a job above which its end checks that the store still has its earlier uploads.
	recheckAge = 5 * time.Minute
	// lateEventsTime is how long after its job's end a run may still change.
	lateEventsTime = time.Minute
)

// copier copies runs to --checkpoints on behalf of the leader.
type copier struct {
	srv    *Server
	config Config

	// Owned by run.
	copies        *checkpoint.Copies
	isResponsible bool // this node is the leader, or was the last one that it knows of

	lastProgress atomic.Int64 // when data was last transferred, in Unix nanoseconds

	mu       sync.Mutex
	requests map[string][]chan<- error // of requestAttempt, by job
	states   map[string]copyState      // by job
	failures uint64                    // failed attempts since startup
}

// copyState is the outcome of the last attempt to copy a job's run.
type copyState int

const (
	copyPending copyState = iota // there was none, or the job had not ended
	copyFailed
	copyComplete
	copyFinal // it is complete, and the run no longer changes
)

func newCopier(srv *Server, c Config) *copier {
	copies := checkpoint.NewCopies(c.Copies.to)
	copies.CheckFile = func(run, path string) error { return srv.Coordinator.Files.CheckFile(run, path) }
	return &copier{srv: srv, config: c, copies: copies, states: map[string]copyState{}, requests: map[string][]chan<- error{}}
}

// open opens a copy, named RUN/PATH, for a repair. Within `mp train` that must be of a checkpoint,
// because a resume rewrites the other files.
func (c *copier) open(ctx context.Context, key string) (io.ReadCloser, error) {
	if _, p, _ := strings.Cut(key, "/"); c.config.Coordinator.Embedded && files.CheckpointOf(p) == "" {
		return nil, fs.ErrNotExist
	}
	return c.config.Copies.to.Get(ctx, key)
}

// mergeCopiedLogs adds the events in a run's copy to its logs, which have no checksum for a repair until
// they are final. The caller reports what is still missing.
func (c *copier) mergeCopiedLogs(ctx context.Context, log *runLog) {
	ctx, cancel := context.WithTimeout(ctx, copyIdleTimeout)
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

// run copies runs until ctx is done, and then completes their copies. The error names what it could not copy.
func (c *copier) run(ctx context.Context) error {
	err := c.srv.checkpointSaved.Follow(ctx, finalCopyTimeout, func(attempt context.Context) error {
		attempt = transfer.WithProgress(attempt, func() { c.lastProgress.Store(time.Now().UnixNano()) })
		return c.copyAll(attempt, ctx.Err() != nil)
	})
	if err != nil { // not wrapped: the local run is complete, so this must not count as bad input
		return fmt.Errorf("the latest files were not copied to %s; they are in %s: %v", c.config.Copies.destination, c.config.Coordinator.RunsDir, err)
	}
	return nil
}

// copyAll makes one attempt for each job whose run may have changed.
func (c *copier) copyAll(ctx context.Context, isStopping bool) error {
	node := c.srv.Coordinator
	if leader, _ := node.Leader(); leader != "" {
		hasLed := c.isResponsible || node.IsLeader()
		c.isResponsible = leader == c.config.Coordinator.ID && hasLed
	}
	var failures []error
	jobs := node.Jobs()
	for _, j := range append(c.retainJobs(jobs), jobs...) {
		if !c.isResponsible {
			c.copies.Forget(j.Directory)
			c.setState(j.Id, copyPending)
			continue
		}
		var err error
		requests := c.takeRequests(j.Id)
		isSuperseded := slices.ContainsFunc(jobs, func(o *mppb.Job) bool { return o.Directory == j.Directory && o.Submitted > j.Submitted })
		isRenamed := c.config.Run != "" && j.Directory != c.config.Run
		if isSuperseded || isRenamed || !filepath.IsLocal(j.Directory) {
			c.setState(j.Id, copyFinal)
		} else if c.getState(j.Id) != copyFinal {
			err = c.copyRun(ctx, j, copyOccasion{isStopping: isStopping, isAwaited: len(requests) > 0})
		}
		for _, result := range requests {
			result <- err
		}
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// retainJobs forgets the jobs that are not in current, except for archived ones whose copies have
// failed, which it returns.
func (c *copier) retainJobs(current []*mppb.Job) (archived []*mppb.Job) {
	c.mu.Lock()
	gone := maps.Clone(c.states)
	c.mu.Unlock()
	for _, j := range current {
		delete(gone, j.Id)
	}
	for id, state := range gone {
		if j, err := c.srv.Coordinator.Job(id); err == nil && state == copyFailed {
			archived = append(archived, j)
		} else {
			c.setState(id, copyPending)
		}
	}
	return archived
}

// copyOccasion has the reasons to copy all files of a job that is still running.
type copyOccasion struct {
	isStopping bool // the coordinator is about to exit
	isAwaited  bool // the job is about to be done
}

// copyRun copies one run, and adds a warning to the job's events when that starts to fail.
func (c *copier) copyRun(ctx context.Context, j *mppb.Job, o copyOccasion) error {
	dir := filepath.Join(c.config.Coordinator.RunsDir, j.Directory)
	to := c.config.Copies.destination
	before := c.getState(j.Id)
	hasEnded := !client.IsActive(j.State)
	isSettled := hasEnded && time.Since(time.Unix(0, j.Ended)) > lateEventsTime && !c.config.Coordinator.Embedded && !j.Uncopied
	completesJob := j.Uncopied && hasFinalCheckpoint(dir, j) // a new leader may still lack it
	hasOldUploads := time.Since(time.Unix(0, j.Started)) > recheckAge
	if o.isAwaited && hasOldUploads && before != copyFailed {
		c.copies.Forget(j.Directory)
	}
	if o.isStopping && before == copyPending && hasEnded {
		c.config.Log.Warn("completing the copy of a run before exiting", "run", j.Directory, "to", to)
	}

	_, err := c.copies.Sync(ctx, dir, checkpointsToKeep(j))
	isAtRest := o.isStopping || o.isAwaited || j.State != mppb.Job_RUNNING
	needsAllFiles := isAtRest || before == copyFailed
	if err == nil && needsAllFiles && fspath.Exists(dir) {
		err = c.copies.SyncRest(ctx, dir)
	}
	if err != nil && ctx.Err() != nil {
		return err
	}

	state := copyPending
	switch {
	case err != nil:
		state = copyFailed
	case isSettled:
		state = copyFinal
		c.copies.Forget(j.Directory)
	case hasEnded:
		state = copyComplete
	}
	c.setState(j.Id, state)
	isFailing := err != nil
	if isFailing != (before == copyFailed) {
		note := membership.Note{Topic: "copy", Job: j.Id, Warning: isFailing, Text: "copying to " + to + " has resumed"}
		if isFailing {
			note.Text = fmt.Sprintf("cannot copy checkpoints to %s; retrying: %v", to, err)
		}
		if !c.srv.Coordinator.AddNote(ctx, note) {
			c.config.Log.Warn(note.Text)
		}
	}
	if err == nil && completesJob {
		c.srv.Coordinator.AddNote(ctx, membership.Note{Topic: "copy", Job: j.Id, Copied: true, Text: j.Id + " is copied to " + to + ", and done"})
	}
	return err
}

func hasFinalCheckpoint(dir string, j *mppb.Job) bool {
	latest, err := checkpoint.LatestMeta(dir)
	return err == nil && latest.Epoch >= int(j.GetOutcome().GetEpochs())
}

func (c *copier) getState(job string) copyState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.states[job]
}

func (c *copier) setState(job string, state copyState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.states[job] = state
	switch state {
	case copyPending:
		delete(c.states, job)
	case copyFailed:
		c.failures++
	}
}

// countFailures returns the number of runs whose copy is failing, and of all failed attempts.
func (c *copier) countFailures() (runs int, attempts uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, state := range c.states {
		if state == copyFailed {
			runs++
		}
	}
	return runs, c.failures
}
