package watch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// awaitKey polls until a job with Options.Key has been submitted or ctx is done, and sets w.id.
func (w *Watcher) awaitKey(ctx context.Context) (*mppb.Job, error) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for isFirst := true; ; isFirst = false {
		jobs, err := w.listJobs(ctx)
		if i := slices.IndexFunc(jobs, func(j *mppb.Job) bool { return j.Key == w.opts.Key }); i >= 0 {
			w.id = jobs[i].Id
			return jobs[i], nil
		}
		hasTimedOutWaiting := !isFirst && ctx.Err() != nil
		if err != nil && !hasTimedOutWaiting {
			return nil, err
		}

		if isFirst {
			w.log.Info("waiting for the job to be submitted", "key", w.opts.Key)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("no job with --key %s was submitted within --wait %s", w.opts.Key, w.opts.Cluster.Wait)
		}
	}
}

// listJobs returns the jobs that are not archived.
func (w *Watcher) listJobs(ctx context.Context) (jobs []*mppb.Job, err error) {
	err = client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		jobs, err = client.ListCurrentJobs(ctx, c)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("watch: %w", err)
	}
	return jobs, nil
}
