package grid

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/app/admin/fetch"
	"mp/app/launch/submit"
	"mp/internal/ctxtime"
	"mp/internal/jobstate"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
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
	Watch  bool   // wait for the jobs, attack their results, and submit the later stages
	DryRun bool
}

// submission is the state of one call to Submit.
type submission struct {
	ClusterConfig
	grid   *Grid
	leader *client.Client
	runs   []*storedRun // the jobs that the grid had before, oldest first
}

// Submit queues the runs that a cluster has neither finished nor queued. Its results are as those of Train.
func (g *Grid) Submit(ctx context.Context, c ClusterConfig) (*Result, error) {
	if c.Submit.Key != "" {
		return nil, fmt.Errorf("%w: --key names one job, but a grid gives each run its own key: remove it; on Slurm, run a grid with train.sh", job.ErrConfig)
	}

	target := c.Submit.Cluster
	c.Submit.Datasets = submit.DatasetCache{}
	c.Submit.Host.Out = newDistinctWriter(c.Out)
	c.Host = c.forGrid()
	s := submission{ClusterConfig: c, grid: g}
	g.attacker = attacker{
		runs: c.Runs, env: c.AttackEnv, checked: map[string][]attack{},
		cluster: []string{"--coordinator=" + target.Coordinator, "--wait=" + max(target.Wait, minWait).String()},
	}
	g.listJobs = sync.OnceValues(func() ([]job.Spec, error) { return s.listClusterJobs(ctx) })
	defer g.closeDatasets()

	if err := g.prepare(ctx, c.Host); err != nil {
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
	s.Submit.Cluster.Shared = s.leader
	defer client.StartRenewal(identity, c.Logger)()

	if s.runs, err = s.findJobs(ctx); err != nil {
		return nil, err
	}
	if c.DryRun {
		return g.buildResult(), nil
	}

	g.plans = g.newPlanWriter(s.runs, s.addRecord)
	err = s.queueAll(ctx)
	g.writePlans(ctx, c.Host, s.runs)
	if err != nil {
		return nil, err
	}
	s.noteSupersededJobs()
	if c.Watch {
		if err := s.watch(ctx); err != nil {
			return g.buildResult(), err
		}
	}
	return g.buildResult(), g.summarizeErrors(ctx)
}

// queueAll queues the cells that wait for no parent.
func (s submission) queueAll(ctx context.Context) error {
	for _, c := range s.grid.cells {
		if c.parent != nil && !c.parent.isTrained() {
			continue
		}
		err := s.queue(ctx, c)
		if err != nil && c.parent == nil {
			return fmt.Errorf("%s: %w", c.status.Name, err)
		}
		c.recordError(ctx, s.grid.newCellWriter(s.Out, c), err)
	}
	return nil
}

// needsSubmission reports whether c has no job, its job has failed, or the upload of its files was interrupted.
func (c *cell) needsSubmission() bool {
	if c.run == nil || c.run.hasFailed {
		return true
	}
	return !c.run.isDone && slices.ContainsFunc(c.run.job.Files, func(f *mppb.FileState) bool { return !f.Whole })
}

// queue submits c if it needs that. Its parent must have finished.
func (s submission) queue(ctx context.Context, c *cell) error {
	if !c.needsSubmission() {
		s.warnOfKeptScheduling(c)
		return nil
	}

	out := s.grid.newCellWriter(s.Out, c)
	plan := c.plan
	if c.parent != nil {
		locateParent, remove := s.downloadOnDemand(ctx, c.parent.run)
		defer remove()
		dir, err := locateParent()
		if err != nil {
			return err
		}
		if plan, err = s.grid.planChild(ctx, s.withOutput(out), c, dir); err != nil {
			return err
		}
	}

	config := s.Submit
	config.Key = s.chooseKey(c)
	submitted, err := submit.Run(ctx, config, c.adaptPlan(plan))
	if err != nil {
		return err
	}
	if c.run == nil || c.run.hasFailed {
		c.run = &storedRun{name: c.status.Name}
	}
	c.setJob(&mppb.Job{Id: submitted.Job.ID, State: mppb.Job_QUEUED})
	fmt.Fprintf(out, "submitted %s as %s\n", c.status.Name, c.status.Job)
	return nil
}

func (s submission) warnOfKeptScheduling(c *cell) {
	j := c.run.job
	wanted := c.request.Cluster
	differs := j.Priority != wanted.Priority || int(j.MinWorkers) != wanted.MinWorkers || int(j.MaxWorkers) != wanted.MaxWorkers
	if differs && !c.isTrained() {
		fmt.Fprintf(s.Warnings, "warning: %s keeps its earlier --priority, --min-workers and --max-workers: to change them, cancel it first\n", j.Id)
	}
}

// watch attacks the results of the jobs as they finish, and queues their children, until all have ended or ctx is cancelled.
func (s submission) watch(ctx context.Context) error {
	pending := slices.DeleteFunc(slices.Clone(s.grid.cells), func(c *cell) bool { return c.status.State == jobstate.Done || c.status.Error != "" })
	if len(pending) == 0 {
		return nil
	}

	folder := ""
	if len(s.grid.entries) > 0 {
		lock, err := s.grid.lockFolder(s.Runs)
		if err != nil {
			return fmt.Errorf("the runs are queued, but cannot be attacked: %w", err)
		}
		defer lock.Close()
		folder = lock.Name()
	}

	fmt.Fprintf(s.Out, "grid %s: waiting for %d of %d runs; if you interrupt this command, they keep training, and repeating it continues\n",
		s.grid.name, len(pending), len(s.grid.cells))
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
	if c.status.Error != "" { // It could not be queued.
		return true
	}
	if waitsForParent := c.parent != nil && !c.parent.isTrained() && c.needsSubmission(); waitsForParent {
		if c.parent.status.Error != "" {
			c.recordError(ctx, out, c.newParentError())
		}
		return c.status.Error != ""
	}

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
	wasTrained := c.isTrained()
	c.setJob(j)
	if c.status.State != before {
		fmt.Fprintf(out, "%s is %s\n", j.Id, c.status.State)
	}
	if client.IsActive(j.State) {
		return false
	}

	if c.isTrained() && !wasTrained { // The children train while c is attacked.
		for _, child := range c.children {
			child.recordError(ctx, s.grid.newCellWriter(s.Out, child), s.queue(ctx, child))
		}
	}
	s.grid.writePlans(ctx, s.Host, s.runs)
	if c.run.hasFailed {
		c.recordError(ctx, out, fmt.Errorf("%s: %s", j.Id, j.Reason))
	} else if c.status.State == StateTrained {
		c.recordError(ctx, out, s.attack(ctx, trainedRun{cell: c, dir: filepath.Join(folder, sanitize(j.Id+"-"+j.Uid)), out: out}))
	}
	return true
}

// attack downloads a run, attacks it on the cluster and uploads the results. After an error it keeps the download, which
// has the finished batches.
func (s submission) attack(ctx context.Context, t trainedRun) error {
	options := s.newFetchOptions(t.run, t.dir)
	if _, err := fetch.Run(ctx, options); err != nil {
		return fmt.Errorf("fetch %s: %w", options.Job, err)
	}
	failures := s.grid.runMissingAttacks(ctx, t, s.grid.attacker.cluster)
	uploadErr := fetch.UploadResults(ctx, options.Cluster, options.Job, t.dir) // the results of the other attacks
	if err := errors.Join(failures, uploadErr); err != nil {
		t.status.State = StateTrained
		return err
	}
	return os.RemoveAll(t.dir)
}
