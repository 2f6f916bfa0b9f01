package jobs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/jobstate"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// The cluster's state has a job's results only once it is done. Until then they are in the run's
// logs, from which the web page takes them too.

const (
	maxLogBytes = 256 << 20        // of one log
	logTimeout  = 15 * time.Second // for all logs of one command
	maxLogsRead = 20               // jobs in a list, the newest first
)

var errLogTooLarge = fmt.Errorf("the log has more than %d MiB", maxLogBytes>>20)

// addProgress sets the Progress of training jobs that have started. A log that cannot be read
// leaves it nil, with a note.
func addProgress(ctx context.Context, e *cli.Env, leader *client.Client, jobs []*server.JobInfo) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	for _, j := range jobs {
		if j.Kind != "" || j.Started == nil {
			continue
		}
		events, err := readLog(ctx, leader, j.ID, rundir.EventsFile)
		var results []metrics.Event
		if err == nil {
			results, err = readLog(ctx, leader, j.ID, rundir.MetricsFile)
		}
		switch {
		case err == nil:
			j.Progress = summarizeLogs(metrics.Interleave(slices.Values(events), slices.Values(results)), j.State == jobstate.Running, time.Now())
		case !errors.Is(err, client.ErrRefused) && !e.Quiet: // refused: there is no log yet
			fmt.Fprintf(e.Stderr, "note: the metrics of %s are not shown: %v\n", j.ID, err)
		}
	}
}

// readLog returns the events in the outline of one of a job's logs.
func readLog(ctx context.Context, leader *client.Client, id, name string) (events []metrics.Event, err error) {
	var log bytes.Buffer
	err = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
		log.Reset()
		return client.Fetch(client.WithOutline(ctx), c, &mppb.FileName{Job: id, Path: name}, client.Receiver{
			Start: func(f *mppb.FileState) error {
				if f.Size > maxLogBytes {
					return errLogTooLarge
				}
				return nil
			},
			Write: func(data []byte) error {
				log.Write(data)
				return nil
			},
		})
	})
	if err != nil {
		return nil, err
	}

	outline, err := metrics.Outline(&log) // a coordinator may send the entire log
	if err == nil {
		err = metrics.Scan(bytes.NewReader(outline), func(e metrics.Event) { events = append(events, e) })
	}
	return events, err
}

// summarizeLogs returns the latest results in a run's events, which are in order of time.
func summarizeLogs(events iter.Seq[metrics.Event], isRunning bool, now time.Time) *server.JobProgress {
	var history metrics.History
	p := &server.JobProgress{}
	for e := range events {
		history.Add(e)
		switch {
		case e.Start != nil:
			p.Device = e.Start.Device
			p.Version = e.Start.Version
			p.HasFewClasses = e.Start.HasFewClasses()
		case e.View != nil && e.View.Warning && e.View.RecoverSeconds == 0: // not the later report of the recovery
			p.Faults++
		}
	}

	for _, v := range history.Validations() {
		p.Validation = &v
		if v.Best {
			p.Best = &v
		}
	}

	if steps, times := history.Steps(); len(steps) > 0 {
		last := len(steps) - 1
		p.Step = &steps[last]
		if isRunning {
			p.SecondsLeft = new(max(p.Step.ETASeconds-now.Sub(times[last]).Seconds(), 0))
		}
	}
	return p
}
