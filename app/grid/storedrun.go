package grid

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/result"
	"mp/run/stored"
)

// storedRun is an existing run with the grid's name, whether or not the file still specifies it.
type storedRun struct {
	name      string
	dir       string    // of a local run
	job       *mppb.Job // of a cluster's run
	isDone    bool
	hasFailed bool // its job cannot continue

	results     result.Store
	checkpoints []string
}

// readFiles reads the run's directory, or a download of it that may lack the tensors.
func (r *storedRun) readFiles(dir string) {
	r.results = stored.ReadResults(stored.Source{Dir: dir}).Store
	r.checkpoints = nil
	entries, _ := os.ReadDir(filepath.Join(dir, rundir.CheckpointsFolder)) // An unfinished run may have none.
	for _, entry := range entries {
		r.checkpoints = append(r.checkpoints, entry.Name())
	}
}

func (r *storedRun) isSuperseded() bool { return r.results.Plan != nil && r.results.Plan.IsSuperseded }

// rank orders the runs with the ID of one cell. The grid keeps to the one that it has chosen before.
func (r *storedRun) rank() int {
	switch {
	case r.hasFailed:
		return 0
	case !r.isDone:
		return 1
	case r.isSuperseded():
		return 2
	}
	return 3
}

// assignRuns gives each cell one of the runs, which are sorted oldest first, for which isRunOf is true: the oldest
// finished one, or else the newest.
func (g *Grid) assignRuns(runs []*storedRun, isRunOf func(*cell, *storedRun) bool) {
	for _, c := range slices.Backward(g.cells) { // children first
		unstarted := slices.DeleteFunc(slices.Clone(c.children), func(child *cell) bool { return child.run != nil && !child.run.hasFailed })
		for _, r := range runs {
			if !isRunOf(c, r) || slices.ContainsFunc(unstarted, r.lacksStartOf) {
				continue
			}
			isBetter := c.run == nil || r.rank() > c.run.rank()
			isNewerAttempt := !isBetter && r.rank() == c.run.rank() && !r.isDone
			if isBetter || isNewerAttempt {
				c.run = r
				c.status.Name = r.name
			}
		}
	}
}

// listSuperseded returns the runs that belong to no cell.
func (g *Grid) listSuperseded(runs []*storedRun) []*storedRun {
	return slices.DeleteFunc(slices.Clone(runs), func(r *storedRun) bool {
		return slices.ContainsFunc(g.cells, func(c *cell) bool { return c.run == r })
	})
}

// planWriter stores the grid's result.GridPlan in its runs. Different runs may be written concurrently.
type planWriter struct {
	names  []string   // of the cells
	newest *storedRun // the run with the newest plan of earlier commands; may be nil
	add    func(context.Context, *storedRun, result.Record) error

	mu   sync.Mutex
	time time.Time // stays near the command's start, so that a later command's plan wins while both run
}

// newPlanWriter must be called after assignRuns. add adds a record to a run.
func (g *Grid) newPlanWriter(runs []*storedRun, add func(context.Context, *storedRun, result.Record) error) *planWriter {
	w := &planWriter{add: add, time: time.Now().UTC()}
	for _, c := range g.cells {
		w.names = append(w.names, c.status.Name)
	}
	slices.Sort(w.names)

	var newest time.Time
	for _, r := range runs {
		if r.results.PlanTime.After(newest) {
			newest = r.results.PlanTime
			w.newest = r
		}
	}
	if newest.After(w.time) { // Another machine's clock is ahead.
		w.time = newest
	}
	return w
}

// writeCurrent updates the plan in the run of c.
func (w *planWriter) writeCurrent(ctx context.Context, c *cell) error {
	plan := result.GridPlan{MethodCode: c.plan.Spec.MethodCode}
	for _, a := range c.attacks {
		plan.Attacks = append(plan.Attacks, a.describe())
		plan.Requests = append(plan.Requests, a.request)
	}
	return w.write(ctx, c.run, plan)
}

// writeSuperseded marks a run that belongs to no cell. Its results stay current for its own report and page.
func (w *planWriter) writeSuperseded(ctx context.Context, r *storedRun) error {
	if r.isSuperseded() && r != w.newest {
		return nil
	}
	plan := result.GridPlan{IsSuperseded: true}
	for _, record := range r.results.Current() {
		if record.Request != "" {
			plan.Requests = append(plan.Requests, record.Request)
		}
	}
	return w.write(ctx, r, plan)
}

func (w *planWriter) write(ctx context.Context, r *storedRun, plan result.GridPlan) error {
	plan.Runs = w.names
	if r.results.Plan.Equal(plan) {
		return nil
	}

	w.mu.Lock()
	w.time = w.time.Add(time.Microsecond)
	record := result.Record{Time: w.time, Grid: &plan}
	w.mu.Unlock()

	if err := w.add(ctx, r, record); err != nil {
		return fmt.Errorf("store the grid's plan in %s: %w", r.name, err)
	}
	r.results.Plan = &plan
	return nil
}

// writePlans updates all runs. A failure is only a warning, because a finished grid may be read-only.
func (g *Grid) writePlans(ctx context.Context, host Host, runs []*storedRun) {
	var failures []error
	for _, c := range g.cells {
		if c.run != nil {
			failures = append(failures, g.plans.writeCurrent(ctx, c))
		}
	}
	for _, r := range g.listSuperseded(runs) {
		failures = append(failures, g.plans.writeSuperseded(ctx, r))
	}
	if err := cmp.Or(failures...); err != nil {
		fmt.Fprintln(host.Warnings, "warning: the grid's table may show superseded results until you repeat this command:", err)
	}
}
