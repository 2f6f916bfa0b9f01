package server

import (
	"context"
	"fmt"
	"time"

	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// This file has the server's part in the end of a job, which is the same for `mp train` and in a
// cluster. The job is done once flushLogs and the coordinator's check of its files have passed, and
// deliverResults has returned.

// copyNoteDelay is the time after which a job's wait for its copy appears in its events.
const copyNoteDelay = 2 * time.Second

// topicUncopied is the topic of the event that a job has stopped waiting for its copy.
const topicUncopied = "uncopied"

// deliverResults implements coordinator.Config.DeliverResults.
func (srv *Server) deliverResults(ctx context.Context, j *mppb.Job, findings *membership.ResultFindings) {
	if srv.copier != nil {
		findings.Uncopied = srv.awaitCopy(ctx, j)
	}
	if srv.deliveries.config.Track.URL != "" {
		ctx, cancel := context.WithTimeout(ctx, mlflowTimeout)
		defer cancel()
		_ = srv.deliveries.queues[membership.TargetMLflow].Await(ctx, j.Id) // the queue reports a failure, and retries
	}
}

// awaitCopy blocks until a job's run is copied completely. If it gives up, it returns the reason.
func (srv *Server) awaitCopy(ctx context.Context, j *mppb.Job) (uncopied string) {
	to := srv.copier.config.Copies.destination
	note := time.AfterFunc(copyNoteDelay, func() {
		text := fmt.Sprintf("%s waits until %s is copied to %s", j.Id, j.Directory, to)
		srv.Coordinator.AddNote(ctx, membership.Note{Topic: membership.TopicCopy, Job: j.Id, Text: text})
	})
	defer note.Stop()
	err := srv.deliveries.queues[membership.TargetCheckpoints].Await(ctx, j.Id)
	if err == nil || ctx.Err() != nil {
		return ""
	}

	uncopied = fmt.Sprintf("at its end it was not copied to %s: %v", to, err)
	srv.Coordinator.AddNote(ctx, membership.Note{
		Topic: topicUncopied, Job: j.Id, Warning: true, Text: j.Id + ": " + uncopied,
		Advice: "the coordinators have its files, and the leader keeps retrying",
	})
	return uncopied
}

// flushLogs waits briefly until the events published so far are in their runs' files. It fails if a
// write error holds them up. An unreachable NATS server is no error: it must not stop jobs.
func (srv *Server) flushLogs() error {
	if srv.recorder == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), client.ShortTimeout)
	defer cancel()
	if srv.recorder.Sync(ctx) == nil {
		srv.Runs.lastFailure.Store(nil)
	}
	if failure := srv.Runs.lastFailure.Load(); failure != nil {
		return fmt.Errorf("%s and %s are incomplete: %v", rundir.EventsFile, rundir.MetricsFile, *failure)
	}
	return nil
}
