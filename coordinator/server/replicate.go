package server

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/owned"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/run/metrics"
)

// Each coordinator keeps its own copy of a run's logs (events.jsonl and metrics.jsonl). While they
// grow, it appends the events that only other coordinators have. The logs are final once the leader
// has recorded them, soon after the job ends.

const (
	replicateInterval   = 250 * time.Millisecond
	publishTimeout      = 2 * time.Second  // a cluster event that is not in its run's log by then was lost with a leader
	epochMetricsTimeout = 30 * time.Second // for the metrics of an epoch while the job runs
	finalMetricsTimeout = time.Second      // after the job has ended; workers flush metrics before they report completion
	repairTimeout       = 2 * time.Second  // for reading a run's copy while a client or a delivery waits
)

// replicateLogs keeps this node's copy of every growing log complete until ctx is done.
func (srv *Server) replicateLogs(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	var running sync.Map
	for ctx.Err() == nil {
		for _, job := range srv.Coordinator.Files.OpenLogs() {
			if _, busy := running.LoadOrStore(job, true); !busy {
				all.Go(func() {
					defer running.Delete(job)
					srv.replicateJob(ctx, job)
				})
			}
		}
		ctxtime.Sleep(ctx, replicateInterval)
	}
	return nil
}

// replicateJob appends the other nodes' events to a job's logs until the logs are final or cannot
// be written. The leader also adds the events that its predecessor did not publish, and warns of
// missing metrics: once while the job runs, and at its end.
func (srv *Server) replicateJob(ctx context.Context, job string) {
	log, err := srv.Runs.open(job) // the run's log files; merge writes an event unless they have it
	if err != nil || log == nil {  // other writers of the run directory report a failing disk
		srv.Coordinator.ReportWriteError(err)
		ctxtime.Sleep(ctx, publishTimeout)
		return
	}
	defer log.Close()
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	following.Go(func() { srv.Coordinator.Files.FollowPeers(ctx, job, log.merge) })

	var sequence uint64 // of the last cluster event that was merged
	ended := false
	warned := false
	warnedOfJetStream := false
	epochs := 0
	due := time.Now() // when the metrics of that many epochs are due
	for ; ctx.Err() == nil && slices.Contains(srv.Coordinator.Files.OpenLogs(), job); ctxtime.Sleep(ctx, replicateInterval) {
		log.flush()
		j, err := srv.Coordinator.Job(job)
		if err != nil || log.Err() != nil {
			srv.Coordinator.ReportWriteError(log.Err())
			return
		}
		if !srv.Coordinator.IsLeader() {
			epochs = 0
			continue
		}
		for _, e := range srv.Coordinator.JobEvents(job, sequence) {
			if time.Since(time.Unix(0, e.Time)) > publishTimeout {
				log.merge(ToMetricsEvent(e))
				sequence = e.Sequence
			}
		}
		if !warnedOfJetStream {
			warnedOfJetStream = srv.warnOfJetStream(ctx, job)
		}
		switch {
		case !ended && !client.IsActive(j.State):
			ended = true
			warned = false
			epochs = int(j.EpochsDone)
			due = time.Now().Add(finalMetricsTimeout)
		case srv.NATSURL != "" && !warned && time.Now().After(due):
			srv.Sync() // wait until the events received through NATS are written
			epochs = min(epochs, int(j.EpochsDone))
			srv.recoverEvents(ctx, log, epochs)
			if ctx.Err() != nil { // the copy may not have been read
				return
			}
			if missing := log.missingEpochs(epochs); missing != "" {
				warned = srv.Coordinator.Warn(ctx, job, "the metrics of "+missing+" of "+job+" have not reached the coordinators",
					"check the workers' logs for NATS errors; the weights are not affected")
			}
			epochs = int(j.EpochsDone)
			due = time.Now().Add(epochMetricsTimeout)
		}
	}
}

// warnOfJetStream warns a job's owner if NATS cannot store its metrics, and reports whether it did.
func (srv *Server) warnOfJetStream(ctx context.Context, job string) bool {
	if srv.recorder == nil {
		return false
	}
	err := srv.recorder.CheckJetStream()
	return err != nil && srv.Coordinator.Warn(ctx, job, job+": "+err.Error(), "the weights are not affected")
}

// recoverEvents merges a run's copy into its logs if they may have lost events, or lack the metrics of any of the
// first epochs.
func (srv *Server) recoverEvents(ctx context.Context, log *runLog, epochs int) {
	isIncomplete := log.mayHaveLostEvents.Load() || log.missingEpochs(epochs) != ""
	if srv.copier == nil || !isIncomplete {
		return
	}
	srv.copier.mergeCopiedLogs(ctx, log)
	if ctx.Err() == nil {
		log.mayHaveLostEvents.Store(false)
	}
}

// repairRun implements coordinator.Config.RepairRun.
func (srv *Server) repairRun(job string) error {
	log, err := srv.Runs.open(job) // it reopens damaged logs
	if err != nil || log == nil {
		return err
	}
	defer log.Close()
	j, err := srv.Runs.LookupJob(job)
	if err != nil {
		return err
	}

	dueEpochs := 0 // an active job's metrics may still arrive
	if srv.NATSURL != "" && !client.IsActive(j.State) {
		dueEpochs = int(j.EpochsDone)
	}
	ctx, cancel := context.WithTimeout(context.Background(), repairTimeout)
	defer cancel()
	srv.recoverEvents(ctx, log, dueEpochs)
	return log.writeJobFile(j)
}

// MergeLogParts merges the log fragments among the fetched files in dir into the run's logs, and
// removes the fragments. A fragment is a prefix of a log, or one coordinator's version of it, under
// rundir.LogParts; `mp jobs fetch` downloads them. It sorts the events by time and drops
// duplicates.
func MergeLogParts(dir string, fetched []string) error {
	for _, name := range rundir.LogFiles() {
		type line struct {
			time time.Time
			text []byte
		}
		var lines []line
		seen := map[uint64]bool{}
		parts := false
		for _, p := range fetched {
			isPart := strings.HasPrefix(p, rundir.LogParts+"/") && path.Base(p) == name
			if p != name && !isPart {
				continue
			}
			text, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(p)))
			if err != nil {
				return err
			}
			parts = parts || isPart
			for text := range bytes.Lines(text) {
				var e metrics.Event
				valid := json.Unmarshal(text, &e) == nil // an invalid line comes first, where readers report it
				id := e.Identity()
				isNewEvent := valid && !seen[id]
				isCorruptLine := !valid && bytes.HasSuffix(text, []byte("\n")) // not merely truncated
				if isNewEvent || isCorruptLine {
					seen[id] = true
					lines = append(lines, line{e.Time, bytes.TrimRight(text, "\n")})
				}
			}
		}
		byTime := func(a, b line) int { return a.time.Compare(b.time) }
		if !parts && slices.IsSortedFunc(lines, byTime) {
			continue
		}
		slices.SortStableFunc(lines, byTime)
		var merged []byte
		for _, l := range lines {
			merged = append(append(merged, l.text...), '\n')
		}
		if err := os.WriteFile(filepath.Join(dir, name), merged, perm.File); err != nil {
			return err
		}
	}
	return owned.Match(rundir.LogPartPattern).Remove(filepath.Join(dir, rundir.LogParts))
}
