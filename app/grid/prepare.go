package grid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"mp/app/launch"
	"mp/internal/perm"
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

// forGrid returns a host that traces each method, and prints each warning, once for all runs.
func (h Host) forGrid() Host {
	h.Warnings = newDistinctWriter(h.Warnings)
	h.Host = h.WithSharedTraces()
	return h
}

// withOutput returns a host that prints its notes and warnings to out.
func (h Host) withOutput(out io.Writer) launch.Host {
	h.Out = out
	h.Warnings = out
	return h.Host
}

// prepare plans and names every cell and its attacks. Call closeDatasets afterwards.
func (g *Grid) prepare(ctx context.Context, host Host) (err error) {
	host.Out = newDistinctWriter(host.Out)
	host.Host = host.WithSharedDatasets()
	first := listCellsOf(g.cells[0].stage, g.cells)
	if err := g.checkOptions(ctx, host.Host, first); err != nil {
		return err
	}

	bar := host.Progress("check runs", int64(len(first)))
	defer bar.Finish()
	for _, c := range first {
		if c.plan, err = g.prepareJob(ctx, host.Host, c.request); err != nil {
			return c.wrapError(err)
		}
		if err := g.completePlan(ctx, host.Host, c); err != nil {
			return err
		}
		bar.Add(1)
	}

	if err := g.adoptReleasedName(); err != nil {
		return err
	}
	for _, c := range g.cells {
		c.status.Name = formatRunName(g.name, c.listLabels(), c.id)
		if err := g.planAttacks(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// checkOptions makes the checks that need no dataset, which may take minutes to pack.
func (g *Grid) checkOptions(ctx context.Context, host launch.Host, cells []*cell) error {
	for _, c := range cells {
		if c.explicit.Resume != "" { // Its other options are in the checkpoint.
			continue
		}
		r := c.request
		if r.Cluster != nil {
			r.Data = cmp.Or(c.explicit.Data, job.WorkersDataset)
		}
		if _, err := launch.Resolve(ctx, host, r); err != nil {
			return c.wrapError(err)
		}
	}
	for _, entry := range g.entries {
		if entry.flags[epsKey] == trainingEps {
			continue
		}
		if _, err := g.attacker.prepare(ctx, entry); err != nil {
			return err
		}
	}
	return nil
}

func (c *cell) wrapError(err error) error {
	if len(c.settings) == 0 && c.stage == "" {
		return err
	}
	return fmt.Errorf("the grid's run %s: %w", c.describe(), err)
}

func (c *cell) describe() string {
	if c.stage == "" {
		return c.combination.describe()
	}
	return c.combination.describe() + " of stage " + c.stage
}

// prepareJob is launch.Prepare with the grid's shared packs and further checks.
func (g *Grid) prepareJob(ctx context.Context, host launch.Host, r launch.Request) (launch.Plan, error) {
	r.ListGridJobs = g.listJobs
	plan, err := launch.Prepare(ctx, host, r)
	if err != nil {
		return plan, err
	}

	key := fmt.Sprint(launch.DatasetHashes(plan.DataID))
	if shared, isOpen := g.datasets[key]; isOpen {
		plan.Data.Close()
		plan.Data = shared
	}
	g.datasets[key] = plan.Data

	if plan.Data.Train == nil && slices.ContainsFunc(g.entries, func(a attack) bool { return a.flags[dataKey] == "" }) {
		return plan, fmt.Errorf("%w: attacks read their images on this machine: pass DATA, or set \"data:\" in each attack", job.ErrConfig)
	}
	if r.Cluster != nil {
		if err := g.checkModel(ctx, host, plan); err != nil {
			return plan, err
		}
	}
	for _, note := range plan.Notes {
		fmt.Fprintln(host.Out, note)
	}
	return plan, nil
}

// checkModel is Plan.CheckModel, once for the runs whose differences cannot keep a model from loading.
func (g *Grid) checkModel(ctx context.Context, host launch.Host, plan launch.Plan) error {
	ignored := []string{"name", "lr", "weight-decay", "epochs"}
	if plan.Spec.Graph == "" { // an exported network has weights for only some seeds
		ignored = append(ignored, "seed")
	}
	key := plan.Spec.Fingerprint(ignored, plan.HashInputs())
	if g.checkedModels[key] {
		return nil
	}
	err := plan.CheckModel(ctx, host)
	g.checkedModels[key] = err == nil
	return err
}

// completePlan sets what follows from c.plan, and plans the children of c.
func (g *Grid) completePlan(ctx context.Context, host launch.Host, c *cell) (err error) {
	id := c.computeID()
	if same := slices.IndexFunc(g.cells, func(other *cell) bool { return other.id == id }); same >= 0 {
		return fmt.Errorf("%w: the grid's runs %s and %s are the same job: remove one of them", job.ErrConfig, g.cells[same].describe(), c.describe())
	}
	c.id = id
	c.threat = findThreatModel(c.plan.Spec)

	c.status = RunStatus{Stage: c.stage, State: StateMissing, Values: map[string]string{}}
	for _, s := range c.settings {
		c.status.Values[s.key] = s.value
	}

	for _, child := range c.children {
		if err := g.previewChild(ctx, host, child); err != nil {
			return err
		}
	}
	c.keptCheckpoints, err = c.countKeptCheckpoints()
	return err
}

func (c *cell) listLabels() []string {
	if c.stage == "" {
		return c.labels
	}
	return slices.Concat([]string{c.stage}, c.labels)
}

// computeID hashes the options and the inputs of c. It must not change, or existing grids would train again.
func (c *cell) computeID() string {
	var inputs []string
	if c.parent == nil {
		inputs = c.plan.HashInputs()
	} else {
		inputs = append(slices.Clone(c.inputs), c.describeLink())
	}

	ignored := c.listIgnoredOptions()
	for _, o := range job.Options() {
		// A fingerprint omits zero values, but an explicit zero differs from the machine's choice.
		if o.Has(job.DefaultFromMachine|job.FormerlyFromMachine) && !slices.Contains(ignored, o.Name) {
			inputs = append(inputs, o.Name)
		}
	}
	return c.plan.Spec.Fingerprint(ignored, inputs)[:idLength]
}

// listIgnoredOptions names the options that do not distinguish the run of c from others.
func (c *cell) listIgnoredOptions() []string {
	names := []string{"name", hyperparametersKey} // the method's hash covers the latter, with their defaults
	for _, o := range job.Options() {
		isSet := slices.Contains(c.plan.ExplicitNames, o.Name) && !c.resumesParent() // A checkpoint sets all options.
		isAutomatic := o.Has(job.DefaultFromMachine|job.FormerlyFromMachine) && !isSet
		isIncidental := isAutomatic || o.OnlyReports() || o.Name == "device"
		if isIncidental && !c.hasAxis(o) {
			names = append(names, o.Name)
		}
	}
	if c.parent == nil {
		return names
	}

	// In a preview, these depend on the stand-in's weights.
	names = append(names, "teacher-sha256")
	if !c.plan.Spec.IsExplicit("lr") {
		names = append(names, "lr")
	}
	return names
}

// hasAxis reports whether the grid distinguishes runs by an option. A stage's keep-checkpoints, for example, does not.
func (c *cell) hasAxis(o job.Option) bool {
	if c.parent == nil && c.axes.find(o.Name) != nil {
		return true
	}
	return c.own.find(o.Name) != nil && !o.OnlyReports()
}

func (g *Grid) closeDatasets() {
	for _, d := range g.datasets {
		d.Close()
	}
}

// lockFolder creates the grid's scratch folder under runs, and locks it until the returned file is closed.
func (g *Grid) lockFolder(runs string) (*os.File, error) {
	parent := perm.AvoidForeign(filepath.Join(runs, ".grids"))
	dir := perm.AvoidForeign(filepath.Join(parent, g.name))
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return nil, fmt.Errorf("create the runs directory: %w; choose another location with --runs", err)
	}
	lock, err := checkpoint.Lock(dir)
	if errors.Is(err, checkpoint.ErrInUse) {
		return nil, fmt.Errorf("another process is running the grid %s in %s: wait for it, or stop it first", g.name, runs)
	}
	return lock, err
}
