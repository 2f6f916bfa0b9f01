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

	"mp/coordinator"
	"mp/metrics"
	"mp/protocol/client"
)

const (
	replicateEvery = 250 * time.Millisecond
	publishWithin  = 2 * time.Second  // an event of the cluster that is not in its run's log by then was lost with a leader
	arriveWithin   = 30 * time.Second // the metrics of an epoch, while the job runs
	lastWithin     = time.Second      // after it ended: workers flush them before they report that they are done
)

// replicate keeps this node's copy of every growing log complete, until ctx ends.
func (h *Server) replicate(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	var running sync.Map
	for ctx.Err() == nil {
		for _, job := range h.Coordinator.OpenLogs() {
			if _, busy := running.LoadOrStore(job, true); !busy {
				all.Go(func() {
					defer running.Delete(job)
					h.replicateJob(ctx, job)
				})
			}
		}
		sleep(ctx, replicateEvery)
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// replicateJob copies from the other nodes until the job's logs are recorded or cannot be written. The leader also adds the events that its
// predecessor did not publish, and warns of missing metrics: once while the job runs, and at its end.
func (h *Server) replicateJob(ctx context.Context, job string) {
	log, err := h.Runs.open(job)
	if err != nil || log == nil { // the recorder and the mirror report a failing disk
		sleep(ctx, publishWithin)
		return
	}
	defer log.Close()
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	following.Go(func() { h.Coordinator.FollowPeers(ctx, job, log.merge) })

	var sequence uint64
	ended, warned := false, false
	epochs, due := 0, time.Now() // the metrics of so many epochs must have arrived by then
	for ; ctx.Err() == nil && slices.Contains(h.Coordinator.OpenLogs(), job); sleep(ctx, replicateEvery) {
		j, err := h.Coordinator.Job(job)
		if err != nil || log.Err() != nil {
			sleep(ctx, publishWithin)
			return
		}
		if !h.Coordinator.Leads() {
			epochs = 0
			continue
		}
		for _, e := range h.Coordinator.JobEvents(job, sequence) {
			if time.Since(time.Unix(0, e.Time)) > publishWithin {
				log.merge(EventOf(e))
				sequence = e.Sequence
			}
		}
		switch {
		case !ended && !client.Active(j.State):
			ended, warned, epochs, due = true, false, int(j.EpochsDone), time.Now().Add(lastWithin)
		case h.NATSURL != "" && !warned && time.Now().After(due):
			h.Sync()
			if missing := log.missing(min(epochs, int(j.EpochsDone))); missing != "" {
				warned = h.Coordinator.Warn(ctx, job, "the metrics of "+missing+" of "+job+" have not reached the coordinators",
					"check the workers' logs for NATS errors; the weights are not affected")
			}
			epochs, due = int(j.EpochsDone), time.Now().Add(arriveWithin)
		}
	}
}

// Assemble merges the parts of a run's logs among the fetched files of dir: in the order of time, each event once.
func Assemble(dir string, fetched []string) error {
	for _, name := range metrics.LogFiles() {
		type line struct {
			time time.Time
			text []byte
		}
		var lines []line
		seen, parts := map[uint64]bool{}, false
		for _, p := range fetched {
			if p != name && !(strings.HasPrefix(p, coordinator.LogParts+"/") && path.Base(p) == name) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(p)))
			if parts = parts || p != name; err != nil {
				return err
			}
			for text := range bytes.Lines(text) {
				var e metrics.Event
				valid := json.Unmarshal(text, &e) == nil // an invalid line comes first, where readers report it
				if id := e.Identity(); valid && !seen[id] || !valid && bytes.HasSuffix(text, []byte("\n")) {
					seen[id], lines = true, append(lines, line{e.Time, bytes.TrimRight(text, "\n")})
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
		if err := os.WriteFile(filepath.Join(dir, name), merged, 0o644); err != nil {
			return err
		}
	}
	return os.RemoveAll(filepath.Join(dir, coordinator.LogParts))
}
