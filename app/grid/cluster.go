package grid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/admin/fetch"
	"mp/app/launch/submit"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/ctxtime"
	"mp/internal/jobstate"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
)

const (
	pollInterval = 500 * time.Millisecond
	// minWait is the least time that attacks and downloads wait for a leader or a worker, which may be restarting.
	minWait = 2 * time.Minute
)

// ClusterConfig configures Submit.
type ClusterConfig struct {
	Host
	Submit submit.Config // without a Key
	Logger *slog.Logger
	Runs   string // has the folder to which runs are downloaded while they are attacked
	Watch  bool   // wait for the jobs, and attack their results
	DryRun bool
}

// submission is the state of one call to Submit.
type submission struct {
	ClusterConfig
	grid     *Grid
	leader   *client.Client
	attacker attacker
	jobs     map[*cell]*mppb.Job
}

// Submit queues the runs that a cluster has neither finished nor queued. Its results are as those of Train.
func (g *Grid) Submit(ctx context.Context, c ClusterConfig) (*Result, error) {
	if c.Submit.Key != "" {
		return nil, fmt.Errorf("%w: --key names one job, but a grid gives each run its own key: remove it; on Slurm, run a grid with train.sh", job.ErrConfig)
	}
	target := c.Submit.Cluster
	c.Submit.Datasets, c.Submit.Host.Out = submit.DatasetCache{}, newDistinctWriter(c.Out)
	s := submission{ClusterConfig: c, grid: g, jobs: map[*cell]*mppb.Job{}, attacker: attacker{
		runs: c.Runs, env: c.AttackEnv,
		placement: []string{"--coordinator=" + target.Coordinator, "--wait=" + max(target.Wait, minWait).String()},
	}}
	defer g.closeDatasets()
	if err := g.prepare(ctx, c.Host, s.attacker); err != nil {
		return nil, err
	}
	hasOpenShards := slices.ContainsFunc(g.cells, func(c *cell) bool { return c.explicit.Shards == 0 })
	if hasOpenShards && g.request.Cluster.MaxWorkers != 1 && len(g.cells) > 1 {
		fmt.Fprintln(c.Out, "note: the coordinator chooses each run's shards from the workers that are present: set shards to give all runs the same")
	}
	identity, err := target.Identity(ctx, trust.Client, trust.Viewer)
	if err != nil {
		return nil, err
	}
	if s.leader, err = target.ClientOf(identity); err != nil {
		return nil, err
	}
	defer s.leader.Close()
	defer client.StartRenewal(identity, c.Logger)()
	if err := s.findJobs(ctx); err != nil {
		return nil, err
	}
	if c.DryRun {
		return g.buildResult(), nil
	}
	for _, cell := range g.cells {
		if err := s.queue(ctx, cell); err != nil {
			return nil, fmt.Errorf("%s: %w", cell.status.Name, err)
		}
	}
	if c.Watch {
		if err := s.watch(ctx); err != nil {
			return g.buildResult(), err
		}
	}
	return g.buildResult(), g.summarizeErrors(ctx)
}

// formatKey returns the idempotency key of the first job of c. Those of its retries start with it.
func (g *Grid) formatKey(c *cell) string { return membership.GridKeyPrefix + g.name + "/" + c.id }

func hasFailed(j *mppb.Job) bool { return j.State == mppb.Job_FAILED || j.State == mppb.Job_CANCELLED }

// findJobs finds the job of each cell, and its recorded attacks. It includes archived jobs, whose keys have expired.
func (s submission) findJobs(ctx context.Context) error {
	all, err := s.Submit.Cluster.Jobs(ctx, s.leader)
	if err != nil {
		return fmt.Errorf("list jobs: %w", err)
	}
	for _, c := range s.grid.cells {
		key := s.grid.formatKey(c)
		for _, j := range all {
			if earlier := s.jobs[c]; strings.HasPrefix(j.Key, key) && (earlier == nil || hasFailed(earlier)) {
				c.setName(server.NewJobInfo(j).Parsed.Name)
				s.setJob(c, j)
			}
		}
		if c.status.State != StateTrained {
			continue
		}
		if err := s.countAttacks(ctx, c); err != nil {
			fmt.Fprintf(s.Warnings, "warning: read the attacks on %s: %v\n", c.status.Job, err)
		}
	}
	return nil
}

func (s submission) setJob(c *cell, j *mppb.Job) {
	s.jobs[c], c.status.Job, c.status.State = j, j.Id, client.FormatState(j)
	if j.State == mppb.Job_DONE && s.grid.HasAttacks() {
		c.status.State = StateTrained
	}
}

// countAttacks updates the status of a trained cell from the coordinators' records.
func (s submission) countAttacks(ctx context.Context, c *cell) error {
	dir, err := os.MkdirTemp("", "mp-grid-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := fetch.Records(ctx, s.newFetchOptions(c, dir)); err != nil {
		return err
	}
	s.grid.findMissingAttacks(trainedRun{cell: c, dir: dir})
	return nil
}

func (s submission) newFetchOptions(c *cell, dir string) fetch.Options {
	target := s.Submit.Cluster
	target.Wait = max(target.Wait, minWait)
	return fetch.Options{Cluster: target, Job: c.status.Job, Out: dir, Progress: func(title string, bytes int64) *metrics.Progress {
		return metrics.NewByteProgress(io.Discard, title, bytes)
	}}
}

// queue submits c if it has no job, its job has failed, or the upload of its files was interrupted.
func (s submission) queue(ctx context.Context, c *cell) error {
	config := s.Submit
	switch j := s.jobs[c]; {
	case j == nil:
		config.Key = s.grid.formatKey(c)
	case hasFailed(j):
		config.Key = s.grid.formatKey(c) + "-after-" + j.Id
	case j.State == mppb.Job_DONE:
		return nil
	case slices.ContainsFunc(j.Files, func(f *mppb.FileState) bool { return !f.Whole }):
		config.Key = j.Key
	default:
		wanted := c.request.Cluster
		if j.Priority != wanted.Priority || int(j.MinWorkers) != wanted.MinWorkers || int(j.MaxWorkers) != wanted.MaxWorkers {
			fmt.Fprintf(s.Warnings, "warning: %s keeps its earlier --priority, --min-workers and --max-workers: to change them, cancel it first\n", j.Id)
		}
		return nil
	}
	result, err := submit.Run(ctx, config, c.plan)
	if err != nil {
		return err
	}
	c.status.Job, c.status.State = result.Job.ID, jobstate.Queued
	fmt.Fprintf(s.grid.newCellWriter(s.Out, c), "submitted %s as %s\n", c.status.Name, c.status.Job)
	return nil
}

// watch attacks the results of the jobs as they finish, until all have ended or ctx is cancelled.
func (s submission) watch(ctx context.Context) error {
	pending := slices.DeleteFunc(slices.Clone(s.grid.cells), func(c *cell) bool { return c.status.State == jobstate.Done })
	if len(pending) == 0 {
		return nil
	}
	folder := ""
	if s.grid.HasAttacks() {
		lock, err := s.grid.lockFolder(s.Runs)
		if err != nil {
			return fmt.Errorf("the runs are queued, but cannot be attacked: %w", err)
		}
		defer lock.Close()
		folder = lock.Name()
	}
	fmt.Fprintf(s.Out, "grid %s: waiting for %d of %d runs; if you interrupt this command, they keep training, and repeating it continues\n",
		s.grid.name, len(pending), len(s.grid.cells))
	s.Warnings = newDistinctWriter(s.Warnings)
	for {
		pending = slices.DeleteFunc(pending, func(c *cell) bool { return ctx.Err() == nil && s.advance(ctx, c, folder) })
		// The pause grows with the grid, which bounds the rate of requests.
		if len(pending) == 0 || ctxtime.Sleep(ctx, pollInterval*time.Duration(1+len(pending)/10)) != nil {
			return nil
		}
	}
}

// advance polls the job of c, attacks its result in folder once there is one, and reports whether c needs nothing more.
func (s submission) advance(ctx context.Context, c *cell, folder string) bool {
	out := s.grid.newCellWriter(s.Out, c)
	detail, err := client.ShowJob(ctx, s.leader, c.status.Job)
	j := detail.GetJob()
	switch {
	case errors.Is(err, client.ErrRefused): // it was removed
		c.recordError(ctx, out, err)
		return true
	case err != nil:
		if ctx.Err() == nil {
			fmt.Fprintln(s.Warnings, "warning: the grid waits for a coordinator:", err)
		}
		return false
	case j.Key != "" && !strings.HasPrefix(j.Key, s.grid.formatKey(c)):
		c.recordError(ctx, out, fmt.Errorf("%s is now another job: the coordinators' state was replaced", j.Id))
		return true
	}
	before := c.status.State
	if s.setJob(c, j); c.status.State != before {
		fmt.Fprintf(out, "%s is %s\n", j.Id, c.status.State)
	}
	if hasFailed(j) {
		c.recordError(ctx, out, fmt.Errorf("%s: %s", j.Id, j.Reason))
	} else if c.status.State == StateTrained {
		c.recordError(ctx, out, s.attack(ctx, trainedRun{c, filepath.Join(folder, sanitize(j.Id+"-"+j.Uid)), out}))
	}
	return !client.IsActive(j.State)
}

// attack downloads a run, attacks it on the cluster and uploads the results. After an error it keeps the download, which
// has the finished batches.
func (s submission) attack(ctx context.Context, t trainedRun) error {
	options := s.newFetchOptions(t.cell, t.dir)
	if _, err := fetch.Run(ctx, options); err != nil {
		return fmt.Errorf("fetch %s: %w", options.Job, err)
	}
	failures := s.grid.runMissingAttacks(ctx, s.attacker, t)
	if err := errors.Join(failures, fetch.UploadResults(ctx, options.Cluster, options.Job, t.dir)); err != nil {
		t.status.State = StateTrained
		return err
	}
	return os.RemoveAll(t.dir)
}
