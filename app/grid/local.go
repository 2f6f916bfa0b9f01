package grid

import (
	"cmp"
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
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/tensorboard"
	"mp/run/result"
	"mp/run/stored"
)

// LocalConfig configures Train.
type LocalConfig struct {
	Host
	Services localcluster.Config // of every run; Train replaces its output
	Copies   checkpoint.Store    // the destination of Services.Copying; nil without one
	Level    metrics.Level       // of the runs' output
}

// slot trains and attacks one run at a time.
type slot struct {
	LocalConfig
	grid     *Grid
	gpus     []string                // nil: the devices that each run has on its own
	trained  map[*cell]chan struct{} // closed when the cell's training has ended, or will not start
	planning *sync.Mutex             // launch.Prepare may write packs and progress bars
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

	c.Host = c.forGrid()
	g.attacker = attacker{runs: local.Runs, env: c.AttackEnv, checked: map[string][]attack{}}
	g.listJobs = sync.OnceValues(g.listLocalJobs)
	defer g.closeDatasets()
	if err := g.prepare(ctx, c.Host); err != nil {
		return nil, err
	}

	if !g.request.Local.DryRun {
		lock, err := g.lockFolder(local.Runs)
		if err != nil {
			return nil, err
		}
		defer lock.Close()
	}
	runs := g.findLocalRuns(ctx, c.Host)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if g.request.Local.DryRun {
		return g.buildResult(), nil
	}

	g.plans = g.newPlanWriter(runs, addLocalRecord)
	g.writePlans(ctx, c.Host, runs)
	var finished []string
	for _, r := range runs {
		if r.isDone {
			finished = append(finished, r.dir)
		}
	}
	copyErr := c.deliver(ctx, finished, c.Warnings) // their new plans, and what earlier commands could not deliver

	g.completeCells(ctx, c, groups)
	return g.buildResult(), errors.Join(g.summarizeErrors(ctx), copyErr)
}

func addLocalRecord(_ context.Context, r *storedRun, record result.Record) error {
	if err := record.Write(r.dir); err != nil {
		return err
	}
	return tensorboard.ShowResults(r.dir)
}

// completeCells trains and attacks the cells that are not done, with a slot for each group of GPUs.
func (g *Grid) completeCells(ctx context.Context, c LocalConfig, groups [][]string) {
	trained := map[*cell]chan struct{}{}
	pending := make(chan *cell, len(g.cells))
	for _, cell := range g.cells {
		if cell.status.State != jobstate.Done {
			trained[cell] = make(chan struct{})
			pending <- cell
		}
	}
	close(pending)
	fmt.Fprintf(c.Out, "grid %s: %d of %d runs are done\n", g.name, len(g.cells)-len(pending), len(g.cells))

	c.Out = newSerialWriter(c.Out)
	var slots sync.WaitGroup
	var planning sync.Mutex
	for i, gpus := range groups[:min(len(groups), len(pending))] {
		s := slot{LocalConfig: c, grid: g, gpus: gpus, trained: trained, planning: &planning}
		if i > 0 { // there is one address for each
			s.Services.Web = server.WebConfig{}
			s.Services.Monitor = &health.Monitor{}
		}
		slots.Go(func() { s.completeAll(ctx, pending) })
	}
	slots.Wait()
}

// groupGPUs returns the GPUs of each slot: one, or as many as the largest explicit --shards. It returns one nil group if
// the runs do not train on GPUs, choose their own, or are a single job.
func (g *Grid) groupGPUs(host launch.Host) ([][]string, error) {
	local := g.request.Local
	size := 1
	isSingleJob := len(listCellsOf(g.cells[0].stage, g.cells)) == 1 && g.cells[0].axes.settings == nil
	canShare := local.Workers == 0 && !isSingleJob
	for _, c := range g.cells {
		namesDevice := c.explicit.Device != "" && c.explicit.Device != job.DeviceAuto
		allowsSharing := !namesDevice || local.GPUs != ""
		canShare = canShare && allowsSharing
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

// findLocalRuns returns all runs with the grid's name, and sets the status of the cells that have one.
func (g *Grid) findLocalRuns(ctx context.Context, host Host) (runs []*storedRun) {
	for _, found := range slices.Backward(run.List(g.request.Local.Runs)) {
		if result.ParseGridRun(found.Name).Grid != g.name {
			continue
		}
		// A run that was stopped after its last checkpoint is resumed too, or tables would omit it.
		r := &storedRun{name: found.Name, dir: found.Dir, isDone: stored.ReadState(found.Dir) == jobstate.Done}
		r.readFiles(r.dir)
		runs = append(runs, r)
	}

	g.assignRuns(runs, func(c *cell, r *storedRun) bool {
		if !strings.HasSuffix(r.name, c.id) {
			return false
		}
		spec, err := run.Spec(r.dir)
		return err == nil && c.hasOptionsOf(spec)
	})
	for _, c := range g.cells {
		if c.run == nil {
			continue
		}
		c.status.State = StateUnfinished
		c.status.Directory = c.run.dir
		if c.isTrained() {
			g.findRecordedAttacks(ctx, host, c, trainedRun{dir: c.run.dir}.locate)
		}
	}
	return runs
}

func (c *cell) isTrained() bool { return c.run != nil && c.run.isDone }

// hasOptionsOf is false for a run that has kept the name of c, but was resumed or repeated with other options.
func (c *cell) hasOptionsOf(spec job.Spec) bool {
	ignored := c.listIgnoredOptions()
	return !slices.ContainsFunc(job.ListDifferences(spec, c.plan.Spec), func(name string) bool {
		o, _ := job.FindOption(name)
		// A preview's defaults may differ from those that follow from the trained parent.
		isPreviewedDefault := c.parent != nil && !spec.IsExplicit(name) && c.own.find(name) == nil
		if isPreviewedDefault || o.OnlyReports() {
			return false
		}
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

func (s slot) complete(ctx context.Context, c *cell, out io.Writer) (err error) {
	if !c.isTrained() {
		err = s.train(ctx, c, out)
	}
	close(s.trained[c])
	if err != nil {
		return err
	}

	placement := []string{"--device=" + s.listDevices(c.plan)[0], fmt.Sprintf("--cuda-graphs=%t", !s.Services.NoGraphs)}
	err = s.grid.runMissingAttacks(ctx, trainedRun{cell: c, dir: c.run.dir, out: out}, placement)
	if len(c.attacks) == 0 { // only the plan is new, which MLflow does not show
		s.Services.Track = server.Tracking{}
	}
	return errors.Join(err, s.deliver(ctx, []string{c.run.dir}, out))
}

// listDevices returns the slot's devices for a plan of the first slot, whose GPUs are of the same type.
func (s slot) listDevices(plan launch.Plan) []string {
	if s.gpus == nil {
		return plan.Devices.Workers
	}
	return s.gpus[:min(len(s.gpus), len(plan.Devices.Workers))]
}

// train starts or resumes the run of c.
func (s slot) train(ctx context.Context, c *cell, out io.Writer) (err error) {
	plan := c.plan
	action := "starting"
	if c.run != nil {
		if plan, err = s.planResume(ctx, c, out); err != nil {
			return err
		}
		defer plan.Data.Close()
		action = "continuing"
	} else if c.parent != nil {
		if plan, err = s.planChild(ctx, c, out); err != nil {
			return err
		}
	}
	plan = c.adaptPlan(plan)
	plan.Devices.Workers = s.listDevices(plan)

	services := s.Services
	services.Out = out
	services.Console = metrics.NewConsole(metrics.ConsoleConfig{Out: out, Level: s.Level})
	defer services.Monitor.Reset()
	_, err = plan.TrainLocally(ctx, services, func(dir string) {
		c.status.State = StateUnfinished
		c.status.Directory = dir
		fmt.Fprintf(out, "%s %s on device %s\n", action, dir, strings.Join(plan.Devices.Workers, ","))
	})

	if !run.Exists(c.status.Directory) { // a run that was stopped before it started is removed
		c.status.State = StateMissing
		c.status.Directory = ""
	}
	if wasNotSaved := err != nil && ctx.Err() != nil && !errors.Is(err, exitcode.ErrDrained); wasNotSaved {
		fmt.Fprintln(out, err)
	}
	if c.status.Directory == "" {
		return err
	}

	c.run = cmp.Or(c.run, &storedRun{name: c.status.Name, dir: c.status.Directory})
	c.run.isDone = err == nil
	planErr := s.grid.plans.writeCurrent(ctx, c) // also for a run that has failed
	return cmp.Or(err, planErr)
}

// planChild waits for the parent of c, which has left the queue before c.
func (s slot) planChild(ctx context.Context, c *cell, out io.Writer) (launch.Plan, error) {
	if trained, isPending := s.trained[c.parent]; isPending {
		select {
		case <-trained:
		case <-ctx.Done():
			return launch.Plan{}, ctx.Err()
		}
	}
	if !c.parent.isTrained() {
		return launch.Plan{}, c.newParentError()
	}

	s.planning.Lock()
	defer s.planning.Unlock()
	return s.grid.planChild(ctx, s.withOutput(out), c, c.parent.run.dir)
}

// planResume plans the rest of the run of c. It does not read the job files, which may have been edited meanwhile.
func (s slot) planResume(ctx context.Context, c *cell, out io.Writer) (launch.Plan, error) {
	local := *c.request.Local
	if s.gpus != nil {
		local.GPUs = strings.Join(s.gpus, ",")
	}
	flags := launch.Flags{Values: job.Spec{Resume: c.status.Directory}, Set: map[string]bool{"resume": true}}
	for _, o := range job.Options() {
		isExplicitReporting := o.OnlyReports() && slices.Contains(c.plan.ExplicitNames, o.Name)
		if o.Name == "device" || isExplicitReporting {
			flags.Copy(c.plan.Spec, o.Name)
		}
	}

	s.planning.Lock()
	defer s.planning.Unlock()
	plan, err := launch.Prepare(ctx, s.withOutput(out), launch.Request{Data: c.plan.Spec.Data, Flags: flags, Local: &local})
	if err == nil && !slices.Equal(launch.DatasetHashes(plan.DataID), launch.DatasetHashes(c.plan.DataID)) {
		plan.Data.Close()
		return launch.Plan{}, fmt.Errorf("%s has changed since the grid was started", c.plan.Spec.Data)
	}
	return plan, err
}
