package grid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"mp/app/launch"
	"mp/app/localcluster"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/jobstate"
	"mp/protocol/health"
	"mp/run"
	"mp/run/experiment"
	"mp/run/job"
	"mp/run/metrics"
)

// LocalConfig configures Train.
type LocalConfig struct {
	Host
	Services localcluster.Config // of every run; Train replaces its output
	Level    metrics.Level       // of the runs' output
}

// slot trains and attacks one run at a time.
type slot struct {
	LocalConfig
	grid     *Grid
	gpus     []string // nil: the devices that each run has on its own
	attacker attacker
	planning *sync.Mutex // launch.Prepare may write packs and progress bars
}

// Train trains and attacks the runs that are missing on this machine. A dry run only reports their state. The result is
// nil if the grid could not start. A failed run does not stop the others, but causes an error.
func (g *Grid) Train(ctx context.Context, c LocalConfig) (*Result, error) {
	local := *g.request.Local
	groups, err := g.groupGPUs(c.Host.Host)
	if err != nil {
		return nil, err
	}
	if groups[0] != nil {
		local.GPUs = strings.Join(groups[0], ",")
	}
	local.DryRun = false // a run's ID needs the packs
	local.KeepFailed = true
	for _, cell := range g.cells {
		cell.request.Local = &local
	}
	a := attacker{runs: local.Runs, env: c.AttackEnv}
	defer g.closeDatasets()
	if err := g.prepare(ctx, c.Host, a); err != nil {
		return nil, err
	}
	if g.request.Local.DryRun {
		g.findLocalRuns(local.Runs)
		return g.buildResult(), nil
	}
	lock, err := g.lockFolder(local.Runs)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	g.findLocalRuns(local.Runs)
	pending := make(chan *cell, len(g.cells))
	for _, cell := range g.cells {
		if cell.status.State != jobstate.Done {
			pending <- cell
		}
	}
	close(pending)
	fmt.Fprintf(c.Out, "grid %s: %d of %d runs are done\n", g.name, len(g.cells)-len(pending), len(g.cells))
	c.Out = newSerialWriter(c.Out)
	var slots sync.WaitGroup
	var planning sync.Mutex
	for i, gpus := range groups[:min(len(groups), len(pending))] {
		s := slot{LocalConfig: c, grid: g, gpus: gpus, attacker: a, planning: &planning}
		if i > 0 { // there is one address for each
			s.Services.Web, s.Services.Monitor = server.WebConfig{}, &health.Monitor{}
		}
		slots.Go(func() { s.completeAll(ctx, pending) })
	}
	slots.Wait()
	return g.buildResult(), g.summarizeErrors(ctx)
}

// groupGPUs returns the GPUs of each slot: one, or as many as the largest explicit --shards. It returns one nil group if
// the runs do not train on GPUs, choose their own, or are a single job.
func (g *Grid) groupGPUs(host launch.Host) ([][]string, error) {
	local, size := g.request.Local, 1
	canShare := local.Workers == 0 && (len(g.cells) > 1 || g.cells[0].settings != nil)
	for _, c := range g.cells {
		namesDevice := c.explicit.Device != "" && c.explicit.Device != job.DeviceAuto
		canShare = canShare && (!namesDevice || local.GPUs != "")
		size = max(size, c.explicit.Shards)
	}
	if !canShare {
		return [][]string{nil}, nil
	}
	gpus, err := launch.ListEqualGPUs(host, local.GPUs)
	if len(gpus) <= size {
		return [][]string{gpus}, err
	}
	return slices.Collect(slices.Chunk(gpus, size)), nil
}

// findLocalRuns sets the status of the cells that have a run. Of several, it takes the oldest finished one, or else the newest.
func (g *Grid) findLocalRuns(runs string) {
	for _, r := range slices.Backward(run.List(runs)) {
		for _, c := range g.cells {
			if !g.isRunOf(c, r.Name) || c.isTrained() {
				continue
			}
			stored, err := run.Spec(r.Dir)
			if err != nil || !c.hasOptionsOf(stored) {
				continue
			}
			c.setName(r.Name)
			c.status.State, c.status.Directory = StateUnfinished, r.Dir
			// A run that was stopped after its last checkpoint is resumed too, or tables would omit it.
			if experiment.ReadRun(experiment.Source{Dir: r.Dir}).IsDone() {
				g.findMissingAttacks(trainedRun{cell: c, dir: r.Dir})
			}
		}
	}
}

func (c *cell) isTrained() bool {
	return c.status.State == StateTrained || c.status.State == jobstate.Done
}

// hasOptionsOf is false for a run that has kept the name of c, but was resumed or repeated with other options.
func (c *cell) hasOptionsOf(stored job.Spec) bool {
	ignored := c.listIgnoredOptions()
	return !slices.ContainsFunc(job.ListDifferences(stored, c.plan.Spec), func(name string) bool {
		o, _ := job.FindOption(name)
		return !o.Has(job.NotInFingerprint|job.NotAChange) && !slices.Contains(ignored, name)
	})
}

// completeAll completes cells until there are no more, or ctx is cancelled.
func (s slot) completeAll(ctx context.Context, pending <-chan *cell) {
	for c := range pending {
		if ctx.Err() != nil {
			return
		}
		out := s.grid.newCellWriter(s.Out, c)
		c.recordError(ctx, out, s.complete(ctx, c, out))
	}
}

func (s slot) complete(ctx context.Context, c *cell, out io.Writer) error {
	if s.gpus != nil { // the plan is for the first slot, whose GPUs are of the same type
		c.plan.Devices.Workers = s.gpus[:min(len(s.gpus), len(c.plan.Devices.Workers))]
	}
	if !c.isTrained() {
		if err := s.train(ctx, c, out); err != nil {
			return err
		}
	}
	s.attacker.placement = []string{"--device=" + c.plan.Devices.Workers[0], fmt.Sprintf("--cuda-graphs=%t", !s.Services.NoGraphs)}
	return s.grid.runMissingAttacks(ctx, s.attacker, trainedRun{c, c.status.Directory, out})
}

// train starts or resumes the run of c.
func (s slot) train(ctx context.Context, c *cell, out io.Writer) (err error) {
	plan, action := c.plan, "starting"
	if c.status.State == StateUnfinished {
		if plan, err = s.planResume(ctx, c, out); err != nil {
			return err
		}
		defer plan.Data.Close()
		action = "continuing"
	}
	services := s.Services
	services.Out, services.Console = out, metrics.NewConsole(metrics.ConsoleConfig{Out: out, Level: s.Level})
	defer services.Monitor.Reset()
	_, err = plan.TrainLocally(ctx, services, func(dir string) {
		c.status.State, c.status.Directory = StateUnfinished, dir
		fmt.Fprintf(out, "%s %s on device %s\n", action, dir, strings.Join(plan.Devices.Workers, ","))
	})
	if !run.Exists(c.status.Directory) { // a run that was stopped before it started is removed
		c.status.State, c.status.Directory = StateMissing, ""
	}
	if wasNotSaved := err != nil && ctx.Err() != nil && !errors.Is(err, exitcode.ErrDrained); wasNotSaved {
		fmt.Fprintln(out, err)
	}
	return err
}

// planResume plans the rest of the run of c. It does not read the job files, which may have been edited meanwhile.
func (s slot) planResume(ctx context.Context, c *cell, out io.Writer) (launch.Plan, error) {
	local := *c.request.Local
	if s.gpus != nil {
		local.GPUs = strings.Join(s.gpus, ",")
	}
	flags := launch.Flags{Values: job.Spec{Resume: c.status.Directory}, Set: map[string]bool{"resume": true}}
	for _, o := range job.Options() {
		if o.Name == "device" || o.OnlyReports() && slices.Contains(c.plan.ExplicitNames, o.Name) {
			flags.Set[o.Name] = true
			if err := o.Set(&flags.Values, o.Value(c.plan.Spec)); err != nil {
				return launch.Plan{}, err
			}
		}
	}
	host := s.Host.Host
	host.Out, host.Warnings = out, out
	s.planning.Lock()
	defer s.planning.Unlock()
	plan, err := launch.Prepare(ctx, host, launch.Request{Data: c.plan.Spec.Data, Flags: flags, Local: &local})
	if err == nil && !slices.Equal(launch.DatasetHashes(plan.DataID), launch.DatasetHashes(c.plan.DataID)) {
		plan.Data.Close()
		return launch.Plan{}, fmt.Errorf("%s has changed since the grid was started", c.plan.Spec.Data)
	}
	return plan, err
}
