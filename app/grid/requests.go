package grid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"mp/app/eval/adversarial"
	"mp/app/launch"
	"mp/internal/jobstate"
	"mp/run/result"
)

// A request identifies an attack's flags and the content of its inputs. A run has the attack's result if one of its
// records has that request.

// trainedRun is the directory with the final weights of a cell.
type trainedRun struct {
	*cell
	dir string
	out io.Writer
}

// formatInputsKey is equal for the runs and attacks that read the same inputs: they split the same dataset alike, and
// trace functions for the same sizes.
func (c *cell) formatInputsKey(a attack) string {
	s := c.plan.Spec
	images := []any{s.Data, launch.DatasetHashes(c.plan.DataID), s.DatasetOverrides, s.ValSplit}
	sizes := []any{s.Model, s.Graph, s.Input(), s.AdvNorm}
	return result.Identify(a.without(epsKey, "out", "save").flags, images, sizes)
}

// identifyAttack sets a.request. It calls locateRun for the directory of c, unless another run has given the inputs.
func (g *Grid) identifyAttack(ctx context.Context, c *cell, a *attack, locateRun func() (string, error)) error {
	key := c.formatInputsKey(*a)
	cached, _ := g.inputs.Load(key)
	inputs, isKnown := cached.(adversarial.Inputs)
	if !isKnown {
		dir, err := locateRun()
		if err != nil {
			return err
		}
		if inputs, err = g.attacker.readInputs(ctx, *a, trainedRun{cell: c, dir: dir}); err != nil {
			return err
		}
		g.inputs.Store(key, inputs)
	}

	a.request = inputs.FormatRequest(a.hashFlags())
	if a.hasRecordOfB4f0a12(c.run.results, inputs) {
		a.request = a.releasedID
	}
	return nil
}

// findRecordedAttacks sets the status of a trained cell, and the requests of its attacks if it may have their results.
// An attack whose inputs cannot be read counts as missing.
func (g *Grid) findRecordedAttacks(ctx context.Context, host Host, c *cell, locateRun func() (string, error)) {
	defer c.countAttacks()
	if !slices.ContainsFunc(c.run.results.Records, func(r result.Record) bool { return r.Request != "" }) {
		return
	}
	for i, a := range c.attacks {
		if err := g.identifyAttack(ctx, c, &c.attacks[i], locateRun); err != nil && ctx.Err() == nil {
			fmt.Fprintf(host.Warnings, "warning: read the inputs of %s: %v\n", a.describe(), err)
		}
	}
}

func (c *cell) hasResultOf(a attack) bool {
	return a.request != "" && c.run.results.HasRequest(a.request)
}

// countAttacks updates the status of a trained cell.
func (c *cell) countAttacks() {
	missing := slices.DeleteFunc(slices.Clone(c.attacks), c.hasResultOf)
	c.status.Attacks = len(c.attacks) - len(missing)
	c.status.State = jobstate.Done
	if len(missing) > 0 {
		c.status.State = StateTrained
	}
}

// runMissingAttacks continues after an attack has failed, and returns all errors. placement has the flags that select a
// device or a cluster.
func (g *Grid) runMissingAttacks(ctx context.Context, t trainedRun, placement []string) error {
	t.run.readFiles(t.dir)
	defer t.countAttacks()

	failures := make([]error, len(t.attacks))
	for i := range t.attacks {
		failures[i] = g.identifyAttack(ctx, t.cell, &t.attacks[i], t.locate)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	// A result counts as soon as it is recorded, because the plan already lists it.
	if err := g.plans.writeCurrent(ctx, t.cell); err != nil {
		return err
	}

	for i, a := range t.attacks {
		if failures[i] == nil && !t.hasResultOf(a) {
			failures[i] = g.runAttack(ctx, t, a, placement)
		}
		if failures[i] != nil {
			failures[i] = fmt.Errorf("%s: %w", a.describe(), failures[i])
		}
	}
	return errors.Join(failures...)
}

func (t trainedRun) locate() (string, error) { return t.dir, nil }

func (g *Grid) runAttack(ctx context.Context, t trainedRun, a attack, placement []string) error {
	if err := g.attacker.run(ctx, a, t, placement); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	t.run.readFiles(t.dir)
	if !t.hasResultOf(a) {
		return errors.New("its images or files have changed since the grid was started")
	}
	return nil
}
