package devicecheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"mp/model"
	"mp/ops"
)

// This file is the conformance suite. It runs the cases of every operation (graphcases.go, scopecases.go) in a number of
// trials (trials.go), and compares all outputs and gradients with those of contiguous float64 tensors on the CPU.

// listCases returns the cases by operation. Every operation that a graph may call has an entry.
func listCases() map[string][]operationCase {
	all := map[string][]operationCase{}
	for _, name := range model.Operations() {
		all[name] = nil
	}
	for _, c := range slices.Concat(graphCases(), attackCases(), scopeCases()) {
		all[c.operation] = append(all[c.operation], c)
	}
	return all
}

// checkOperations runs the conformance suite. For each operation and precision it adds a row with the worst output, and
// one with the worst gradient.
func (c *suite) checkOperations(ctx context.Context) error {
	return c.checkCases(ctx, listCases(), planTrials)
}

// planner returns the trials of a case on a device with the given precisions.
type planner func(operationCase, []precision) []trial

func (c *suite) checkCases(ctx context.Context, cases map[string][]operationCase, plan planner) error {
	precisions := listPrecisions(c.Device)
	for _, operation := range slices.Sorted(maps.Keys(cases)) {
		if len(cases[operation]) == 0 {
			return fmt.Errorf("check the operation %s: it has no case", operation)
		}
		if !c.takeUnit() {
			continue
		}
		verdicts := map[verdictKey]*verdict{}
		for _, one := range cases[operation] {
			if err := c.runTrials(ctx, one, plan(one, precisions), verdicts); err != nil {
				return err
			}
		}

		for _, p := range precisions {
			for _, group := range []string{outputGroup, gradientGroup} {
				if v := verdicts[verdictKey{group, p}]; v != nil {
					if err := c.addRow(v.row(operation, verdictKey{group, p}), v.err); err != nil {
						return err
					}
				}
			}
		}
	}
	return nil
}

// The groups of the suite's rows, each followed by the precision.
const outputGroup, gradientGroup = "operations", "gradients"

type verdictKey struct {
	group     string
	precision precision
}

// verdict is the worst of the comparisons that make up a row.
type verdict struct {
	difference float64
	err        error
	where      evaluation
	seconds    float64
}

func (v *verdict) row(operation string, key verdictKey) Row {
	row := Row{
		Group: key.group + ", " + key.precision.format().Name, Name: operation,
		Difference: v.difference, Tolerance: key.precision.tolerance(operation), Seconds: v.seconds,
	}
	if v.err != nil || !row.Passed() {
		row.Name = fmt.Sprintf("%s: %s", v.where.operationCase, v.where.trial)
	}
	return row
}

// runTrials compares the trials of a case with their references, and updates the verdicts. It returns only errors that
// must abort the suite.
func (c *suite) runTrials(ctx context.Context, one operationCase, trials []trial, verdicts map[verdictKey]*verdict) error {
	note := func(group string, e evaluation, difference float64, err error) *verdict {
		key := verdictKey{group, e.precision}
		if verdicts[key] == nil {
			verdicts[key] = &verdict{}
		}
		v := verdicts[key]
		if isWorse := err != nil || difference > v.difference; isWorse && v.err == nil {
			*v = verdict{difference: difference, err: err, where: e, seconds: v.seconds}
		}
		return v
	}
	references := &referenceCache{operationCase: one, host: c.Host, known: map[problem]*results{}}

	for _, t := range trials {
		if one.needsFloat32 && ops.SizeOf(t.dtype) < 4 {
			continue
		}
		start := time.Now()
		want, typical, err := references.find(ctx, t.problem)
		if err != nil {
			return err
		}
		if want == nil {
			continue
		}

		e := evaluation{operationCase: one, trial: t}
		got, err := e.run(ctx, c.Device)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, ops.ErrDevice) {
			v := note(outputGroup, e, 0, err)
			return c.addRow(v.row(one.operation, verdictKey{outputGroup, t.precision}), err)
		}

		note(outputGroup, e, compareResults(got.outputs, want.outputs, typical.outputs), err).seconds += time.Since(start).Seconds()
		if wanted := e.selectGradients(want.gradients); err == nil && slices.ContainsFunc(wanted, result.isPresent) {
			note(gradientGroup, e, compareResults(got.gradients, wanted, typical.gradients), nil)
		}
	}
	return nil
}

// selectGradients returns those of all gradients that the trial computes.
func (e evaluation) selectGradients(all []result) []result {
	if e.choice == allGradients {
		return all
	}
	selected := make([]result, len(all))
	for _, i := range e.chooseGradients(e.operands()) {
		selected[i] = all[i]
	}
	return selected
}

// referenceCache computes each problem of a case once, on the CPU.
type referenceCache struct {
	operationCase
	host  *ops.Device
	known map[problem]*results
}

// find returns the correct results of a problem, and those of the same derivative at full size. want is nil if the
// operation is undefined for the problem, such as a window that exceeds the image, or has no second derivative.
func (r *referenceCache) find(ctx context.Context, q problem) (want, typical *results, err error) {
	if want, err = r.compute(ctx, q); want == nil {
		return nil, nil, err
	}
	typical, err = r.compute(ctx, problem{isSecondOrder: q.isSecondOrder})
	return want, typical, err
}

func (r *referenceCache) compute(ctx context.Context, q problem) (*results, error) {
	if known, ok := r.known[q]; ok {
		return known, nil
	}
	plain := trial{problem: q, precision: precision{dtype: ops.Float64}, first: contiguous, others: contiguous, gradient: contiguous}
	computed, err := evaluation{operationCase: r.operationCase, trial: plain, isReference: true}.run(ctx, r.host)
	isUnexpected := q == problem{} || ctx.Err() != nil || errors.Is(err, ops.ErrOutOfMemory)
	switch {
	case err == nil:
		r.known[q] = &computed
	case isUnexpected:
		return nil, fmt.Errorf("compute %s on the CPU: %w", r.operationCase, err)
	default:
		r.known[q] = nil
	}
	return r.known[q], nil
}

func (r result) isPresent() bool { return len(r.values) > 0 }

// compareResults returns the largest error of any element, relative to the largest magnitude in the same result of want
// or of typical. The latter keeps the scale where a result cancels, as the gradient of a norm over one element does.
// A wrong shape or integer counts as 1, and a wrong NaN or infinity as infinite.
func compareResults(got, want, typical []result) (worst float64) {
	const roundingNoise = 1e-9 // of a result that is mathematically zero
	if len(got) != len(want) {
		return 1
	}
	for i, w := range want {
		g := got[i]
		if !slices.Equal(g.shape, w.shape) || len(g.values) != len(w.values) {
			return 1
		}
		scale := w.largestMagnitude()
		if i < len(typical) {
			scale = max(scale, typical[i].largestMagnitude())
		}
		if w.isExact || scale < roundingNoise {
			scale = 1
		}

		for k, v := range w.values {
			areBothNaN := math.IsNaN(g.values[k]) && math.IsNaN(v)
			if g.values[k] == v || areBothNaN {
				continue
			}
			difference := math.Abs(g.values[k]-v) / scale
			if math.IsNaN(difference) {
				return math.Inf(1)
			}
			worst = max(worst, difference)
		}
	}
	return worst
}

func (r result) largestMagnitude() (largest float64) {
	for _, v := range r.values {
		if magnitude := math.Abs(v); magnitude > largest && !math.IsInf(v, 0) {
			largest = magnitude
		}
	}
	return largest
}
