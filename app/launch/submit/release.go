package submit

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"mp/protocol/mppb"
	"mp/run/job"
)

// unreachableWorkers is a minimum of workers that keeps a job from starting. It is the largest that coordinators accept.
const unreachableWorkers = 10_000

// ReleaseWorkers records a failed submission as a cancelled job with c.Key, so that the workers that wait for that key exit,
// including those that start later. A job that has the key and all its files is left alone.
func ReleaseWorkers(ctx context.Context, c Config) error {
	spec, err := json.Marshal(job.Spec{Name: "rejected", Shards: 1, BatchSize: 1, Epochs: 1})
	if err != nil {
		return err
	}
	err = c.Cluster.Ask(ctx, func(ctx context.Context, cluster mppb.ClusterClient) error {
		j, err := cluster.Submit(ctx, &mppb.SubmitRequest{Key: c.Key, Spec: spec, MinWorkers: unreachableWorkers})
		if err != nil {
			return err
		}
		lacksFiles := slices.ContainsFunc(j.Files, func(f *mppb.FileState) bool { return !f.Whole })
		cannotStart := j.MinWorkers == unreachableWorkers || lacksFiles
		if j.State == mppb.Job_QUEUED && j.Started == 0 && cannotStart {
			_, err = cluster.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CANCEL})
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("release the workers of --key %s: %w", c.Key, err)
	}
	return nil
}
