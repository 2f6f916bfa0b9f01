package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// A job that waits for its copy holds its workers, so the wait is limited unless data is moving.
const (
	copyNoteDelay    = 2 * time.Second  // before the wait appears in the job's events
	copyRetryTimeout = 20 * time.Second // for attempts that fail
	copyIdleTimeout  = time.Minute      // for an attempt that transfers nothing
)

// topicUncopied is the topic of the event that a job has stopped waiting for its copy.
const topicUncopied = "uncopied"

// HasIncompleteCopy reports whether a job has recently stopped waiting for its copy.
func HasIncompleteCopy(d *mppb.JobDetail) bool {
	return slices.ContainsFunc(d.Events, func(e *mppb.Event) bool { return e.Topic == topicUncopied })
}

// awaitCopy blocks until a job's run is copied completely. If it gives up, the error names the files.
func (c *copier) awaitCopy(ctx context.Context, j *mppb.Job) error {
	to := c.config.Copies.destination
	start := time.Now()
	note := time.After(copyNoteDelay)
	tick := time.Tick(copyInterval)
	var failingSince time.Time
	result := c.requestAttempt(j.Id)
	c.srv.checkpointSaved.notify()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-note:
			c.srv.Coordinator.AddNote(ctx, membership.Note{Topic: "copy", Job: j.Id, Text: fmt.Sprintf("%s waits until %s is copied to %s", j.Id, j.Directory, to)})
		case <-tick:
			if min(time.Since(start), time.Since(time.Unix(0, c.lastProgress.Load()))) > copyIdleTimeout {
				return fmt.Errorf("at its end it was not copied to %s: %s: no data transferred for %s", to, j.Directory, copyIdleTimeout)
			}
		case err := <-result:
			if err == nil {
				return nil
			}
			if failingSince.IsZero() {
				failingSince = time.Now()
			}
			if isPermanent(err) || time.Since(failingSince) > copyRetryTimeout {
				return fmt.Errorf("at its end it was not copied to %s: %w", to, err)
			}
			result = c.requestAttempt(j.Id)
		}
	}
}

// requestAttempt returns a channel for the result of the next attempt to copy all of a job's files.
func (c *copier) requestAttempt(job string) <-chan error {
	c.mu.Lock()
	defer c.mu.Unlock()
	result := make(chan error, 1)
	c.requests[job] = append(c.requests[job], result)
	return result
}

func (c *copier) takeRequests(job string) []chan<- error {
	c.mu.Lock()
	defer c.mu.Unlock()
	requests := c.requests[job]
	delete(c.requests, job)
	return requests
}
