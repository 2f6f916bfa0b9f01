package server

import (
	"context"
	"fmt"

	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// This file has the server's part in the end of a job, which is the same for `mp train` and in a
// cluster. The job is done once flushLogs and the coordinator's check of its files have passed, and
// deliverResults has returned. Removal and shutdown wait for the copy of its last events.

// deliverResults implements coordinator.Config.DeliverResults.
func (srv *Server) deliverResults(ctx context.Context, j *mppb.Job, findings *membership.ResultFindings) {
	if srv.copier != nil {
		if err := srv.copier.awaitCopy(ctx, j); err != nil && ctx.Err() == nil {
			findings.Uncopied = err.Error()
			srv.Coordinator.AddNote(ctx, membership.Note{
				Topic: topicUncopied, Job: j.Id, Warning: true, Text: j.Id + ": " + err.Error(),
				Advice: "the coordinators have its files, and the leader keeps retrying",
			})
		}
	}
	current, err := srv.Coordinator.Job(j.Id)
	if isEnding := ctx.Err() == nil && err == nil && client.IsActive(current.State); isEnding && !srv.Runs.finishMLflow(j) {
		findings.Warnings = append(findings.Warnings, "at its end MLflow had not received its status")
	}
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

// prepareRemoval returns an error while the run of an ended job is still being copied. A failing copy
// does not prevent the removal, which may be needed to free the disk.
func (srv *Server) prepareRemoval(j *mppb.Job) error {
	if srv.copier != nil && srv.copier.getState(j.Id) == copyPending {
		srv.checkpointSaved.notify()
		return fmt.Errorf("%s is still being copied to %s", j.Directory, srv.copier.config.Copies.destination)
	}
	if srv.Runs.track.URL != "" {
		srv.Runs.removed.Store(j.Id, &mppb.Job{State: j.State})
	}
	return nil
}

// startCopier copies runs in the background. Both results complete the copies: stop must be called
// before the coordinator stops, and finish after the logs are closed.
func (srv *Server) startCopier() (stop, finish func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	needsLastEvents := false
	go func() { result <- srv.copier.run(ctx) }()
	stop = func() error {
		cancel()
		err := <-result
		needsLastEvents = err == nil && !srv.Coordinator.HasPeers() // or else the next leader copies them
		return err
	}
	finish = func() error {
		if !needsLastEvents {
			return nil
		}
		return srv.copier.run(ctx)
	}
	return stop, finish
}

// readStats returns the values of the node's metrics.
func (srv *Server) readStats() metrics.ClusterStats {
	stats := srv.Coordinator.Facts()
	if srv.copier != nil {
		stats.FailingCopies, stats.CopyFailures = srv.copier.countFailures()
	}
	return stats
}
