package grid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/app/launch"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// Host is the machine and the terminal on which a grid runs.
type Host struct {
	launch.Host
	Progress  func(title string, total int64) *metrics.Progress
	AttackEnv []string // variables for `mp attack`, which inherits none that set flags
}

// prepare validates the attacks, and plans and names every cell. The quick checks come first. Call closeDatasets afterwards.
func (g *Grid) prepare(ctx context.Context, host Host, a attacker) (err error) {
	host.Out, host.Warnings = newDistinctWriter(host.Out), newDistinctWriter(host.Warnings)
	host.Host = host.WithSharedTraces()
	for _, c := range g.cells {
		r := c.request
		if r.Cluster != nil {
			r.Data = cmp.Or(c.explicit.Data, job.WorkersDataset)
		}
		if _, err := launch.Resolve(ctx, host.Host, r); err != nil {
			return c.wrapError(err)
		}
	}
	if g.attacks, err = a.prepare(ctx, g.attacks); err != nil {
		return err
	}
	bar := host.Progress("check runs", int64(len(g.cells)))
	defer bar.Finish()
	for i, c := range g.cells {
		if err := g.planCell(ctx, host.Host, c); err != nil {
			return c.wrapError(err)
		}
		if same := slices.IndexFunc(g.cells[:i], func(other *cell) bool { return other.id == c.id }); same >= 0 {
			return fmt.Errorf("%w: the grid's runs %s and %s are the same job: remove one of them", job.ErrConfig, g.cells[same].describe(), c.describe())
		}
		bar.Add(1)
	}
	return nil
}

func (c *cell) wrapError(err error) error {
	if len(c.settings) == 0 {
		return err
	}
	return fmt.Errorf("the grid's run %s: %w", c.describe(), err)
}

// planCell sets the plan, the ID and the status of c.
func (g *Grid) planCell(ctx context.Context, host launch.Host, c *cell) (err error) {
	if c.plan, err = launch.Prepare(ctx, host, c.request); err != nil {
		return err
	}
	key := fmt.Sprint(launch.DatasetHashes(c.plan.DataID))
	if shared, isOpen := g.datasets[key]; isOpen {
		c.plan.Data.Close()
		c.plan.Data = shared
	}
	g.datasets[key] = c.plan.Data
	if c.plan.Data.Train == nil && slices.ContainsFunc(g.attacks, func(a attack) bool { return a.flags[dataKey] == "" }) {
		return fmt.Errorf("%w: attacks read their images on this machine: pass DATA, or set \"data:\" in each attack", job.ErrConfig)
	}
	if c.request.Cluster != nil {
		if err := c.plan.CheckModel(ctx, host); err != nil {
			return err
		}
	}
	for _, note := range c.plan.Notes {
		fmt.Fprintln(host.Out, note)
	}
	c.id = c.computeID()
	c.status = RunStatus{State: StateMissing, Values: map[string]string{}}
	for _, s := range c.settings {
		c.status.Values[s.key] = s.value
	}
	c.setName(formatRunName(g.name, c.labels, c.id))
	return nil
}

func (c *cell) setName(name string) {
	c.status.Name, c.plan.Spec.Name, c.plan.Explicit.Name = name, name, name
}

// computeID hashes the options and the inputs of c. It must not change, or existing grids would train again.
func (c *cell) computeID() string {
	ignored, inputs := c.listIgnoredOptions(), c.plan.HashInputs()
	for _, o := range job.Options() {
		// A fingerprint omits zero values, but an explicit zero differs from the machine's choice.
		if o.Has(job.DefaultFromMachine) && !slices.Contains(ignored, o.Name) {
			inputs = append(inputs, o.Name)
		}
	}
	return c.plan.Spec.Fingerprint(ignored, inputs)[:idLength]
}

// listIgnoredOptions names the options that do not distinguish the run of c from others.
func (c *cell) listIgnoredOptions() []string {
	names := []string{"name", hyperparametersKey} // the method's hash covers the latter, with their defaults
	for _, o := range job.Options() {
		isAutomatic := o.Has(job.DefaultFromMachine) && !slices.Contains(c.plan.ExplicitNames, o.Name)
		if (isAutomatic || o.OnlyReports() || o.Name == "device") && c.find(o.Name) == nil {
			names = append(names, o.Name)
		}
	}
	return names
}

func (g *Grid) closeDatasets() {
	for _, d := range g.datasets {
		d.Close()
	}
}

// lockFolder creates the grid's scratch folder under runs, and locks it until the returned file is closed.
func (g *Grid) lockFolder(runs string) (*os.File, error) {
	dir := filepath.Join(runs, ".grids", g.name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("create the runs directory: %w; choose another location with --runs", err)
	}
	lock, err := checkpoint.Lock(dir)
	if errors.Is(err, checkpoint.ErrInUse) {
		return nil, fmt.Errorf("another process is running the grid %s in %s: wait for it, or stop it first", g.name, runs)
	}
	return lock, err
}
