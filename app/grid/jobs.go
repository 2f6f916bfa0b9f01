package grid

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"mp/app/admin/fetch"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/shell"
	"mp/internal/tempdir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/result"
)

// This file finds a grid's jobs on a cluster, and reads and writes their runs.

func (g *Grid) formatKeyPrefix() string { return membership.GridKeyPrefix + g.name + "/" }

// formatKey returns the idempotency key of the first job of c. Those of its retries start with it.
func (g *Grid) formatKey(c *cell) string { return g.formatKeyPrefix() + c.id }

func (g *Grid) isJobOf(c *cell, r *storedRun) bool {
	return strings.HasPrefix(r.job.Key, g.formatKey(c))
}

// chooseKey returns the key of an interrupted submission of c, or else one that no job has.
func (s submission) chooseKey(c *cell) string {
	if c.run != nil && !c.run.hasFailed {
		return c.run.job.Key
	}
	for _, r := range slices.Backward(s.runs) {
		if s.grid.isJobOf(c, r) {
			return s.grid.formatKey(c) + "-after-" + r.job.Id
		}
	}
	return s.grid.formatKey(c)
}

// findJobs returns the grid's jobs, and sets the status of the cells that have one. It includes archived jobs, whose keys
// have expired.
func (s submission) findJobs(ctx context.Context) (runs []*storedRun, err error) {
	all, err := s.Submit.Cluster.Jobs(ctx, s.leader)
	if err != nil {
		return nil, fmt.Errorf("list jobs: %w", err)
	}
	for _, j := range all {
		if !strings.HasPrefix(j.Key, s.grid.formatKeyPrefix()) {
			continue
		}
		r := &storedRun{name: server.NewJobInfo(j).Parsed.Name}
		r.setJob(j)
		if err := s.readRecords(ctx, r); err != nil && r.isDone { // The files of other jobs may change.
			fmt.Fprintf(s.Warnings, "warning: read the results of %s: %v\n", j.Id, err)
		}
		runs = append(runs, r)
	}

	s.grid.assignRuns(runs, s.grid.isJobOf)
	for _, c := range s.grid.cells {
		if c.run != nil {
			c.setJob(c.run.job)
		}
		if c.isTrained() {
			locateRun, remove := s.downloadOnDemand(ctx, c.run)
			s.grid.findRecordedAttacks(ctx, s.Host, c, locateRun)
			remove()
		}
	}
	return runs, ctx.Err()
}

func (r *storedRun) setJob(j *mppb.Job) {
	r.job = j
	r.isDone = j.State == mppb.Job_DONE
	r.hasFailed = j.State == mppb.Job_FAILED || j.State == mppb.Job_CANCELLED
}

func (c *cell) setJob(j *mppb.Job) {
	c.run.setJob(j)
	c.status.Job = j.Id
	c.status.State = client.FormatState(j)
	if c.isTrained() {
		c.countAttacks()
	}
}

// noteSupersededJobs names the jobs that still take workers, although the file no longer specifies them.
func (s submission) noteSupersededJobs() {
	for _, r := range s.grid.listSuperseded(s.runs) {
		if client.IsActive(r.job.State) {
			fmt.Fprintf(s.Out, "note: the file no longer specifies %s, which is %s; to stop it: %s\n",
				r.name, client.FormatState(r.job), shell.Command("mp jobs cancel {}", r.job.Id))
		}
	}
}

func (s submission) readRecords(ctx context.Context, r *storedRun) error {
	dir, err := tempdir.New("grid")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := fetch.Records(ctx, s.newFetchOptions(r, dir)); err != nil {
		return err
	}
	r.readFiles(dir)
	return nil
}

func (s submission) addRecord(ctx context.Context, r *storedRun, record result.Record) error {
	return fetch.AddRecord(ctx, s.newFetchOptions(r, ""), record)
}

// downloadOnDemand returns a function that downloads a run to a temporary directory on its first call, and one that
// removes the download.
func (s submission) downloadOnDemand(ctx context.Context, r *storedRun) (locate func() (string, error), remove func()) {
	folder := ""
	locate = sync.OnceValues(func() (dir string, err error) {
		if folder, err = tempdir.New("grid"); err != nil {
			return "", err
		}
		dir = filepath.Join(folder, filepath.Base(filepath.Join("/", r.job.Directory)))
		if _, err := fetch.Run(ctx, s.newFetchOptions(r, dir)); err != nil {
			return "", fmt.Errorf("fetch %s: %w", r.job.Id, err)
		}
		return dir, nil
	})
	return locate, func() { os.RemoveAll(folder) }
}

func (s submission) newFetchOptions(r *storedRun, dir string) fetch.Options {
	target := s.Submit.Cluster
	target.Wait = max(target.Wait, minWait)
	return fetch.Options{Cluster: target, Job: r.job.Id, Out: dir, Progress: func(title string, bytes int64) *metrics.Progress {
		return metrics.NewByteProgress(io.Discard, title, bytes)
	}}
}
