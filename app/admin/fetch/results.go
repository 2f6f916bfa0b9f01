package fetch

import (
	"context"
	"fmt"
	"os"

	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/internal/tempdir"
	"mp/protocol/client"
)

// RunRecords is a temporary copy of what Records downloads.
type RunRecords struct {
	Job string
	Dir string // the caller removes it
}

// FindRecords downloads the records of the one job that selector names, as for ReadRuns.
func FindRecords(ctx context.Context, cluster client.Target, selector string) (RunRecords, error) {
	leader, err := cluster.Client(ctx)
	if err != nil {
		return RunRecords{}, err
	}
	defer leader.Close()

	jobs, err := cluster.Jobs(ctx, leader)
	if err == nil {
		jobs, err = selectJobs(jobs, []string{selector})
	}
	if err != nil {
		return RunRecords{}, err
	}
	var ids []string
	for _, j := range jobs {
		ids = append(ids, j.Id)
	}
	if len(ids) > 1 {
		return RunRecords{}, badinput.New(fmt.Sprintf("%q matches %d jobs; pass one of %s", selector, len(ids), plain.JoinTruncated(ids, 5)))
	}

	dir, err := tempdir.New("results")
	if err != nil {
		return RunRecords{}, err
	}
	d := download{Options: Options{Cluster: cluster, Job: ids[0], Out: dir}, leader: leader}
	if err := d.fetchRecords(ctx); err != nil {
		os.RemoveAll(dir)
		return RunRecords{}, err
	}
	return RunRecords{Job: d.Job, Dir: dir}, nil
}

// Upload adds the records that were written to the copy to its job.
func (r RunRecords) Upload(ctx context.Context, cluster client.Target) error {
	leader, err := cluster.Client(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	return r.uploadAll(ctx, leader)
}
