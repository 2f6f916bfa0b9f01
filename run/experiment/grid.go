package experiment

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/run/result"
)

// stateMissing is the state of a run that a grid's file specifies, but that does not exist.
const stateMissing = "missing"

// gridKey identifies a grid. Folders may have unrelated grids of the same name.
type gridKey struct{ folder, name string }

func (r *Run) identifyGrid() gridKey {
	return gridKey{folder: filepath.Dir(r.name), name: result.ParseGridRun(r.spec.Name).Grid}
}

// applyGridPlans returns the runs without those that their grid's file no longer specifies. It lists these in the table,
// with the superseded attacks, and with the runs and attacks that are missing.
func (b *builder) applyGridPlans(runs []*Run) (current []*Run) {
	var grids []gridKey
	newest := map[gridKey]result.Store{}
	for _, r := range runs {
		key := r.identifyGrid()
		if key.name == "" || !r.results.PlanTime.After(newest[key].PlanTime) {
			continue
		}
		if newest[key].Plan == nil {
			grids = append(grids, key)
		}
		newest[key] = r.results
	}

	for _, r := range runs {
		key := r.identifyGrid()
		switch plan := newest[key].Plan; {
		case plan == nil:
		case r.isSpecifiedBy(plan):
			r.updateMethodCode()
			b.listSupersededAttacks(r)
			b.noteMissingAttacks(r)
		case b.selectsWithOthers(key, r.spec.Name):
			b.listSuperseded(r, "the grid no longer specifies this run")
			continue
		default:
			b.addNotes(r, fmt.Sprintf("superseded: the grid %s no longer specifies this run", key.name))
		}
		current = append(current, r)
	}

	for _, key := range grids {
		b.listMissingRuns(key, newest[key].Plan, current)
	}
	return current
}

func (r *Run) isSpecifiedBy(plan *result.GridPlan) bool {
	if own := r.results.Plan; own != nil && own.IsSuperseded {
		return false
	}
	id := result.ParseGridRun(r.spec.Name).ID
	return slices.ContainsFunc(plan.Runs, func(name string) bool { return strings.HasSuffix(name, id) })
}

// updateMethodCode keeps an edit that has not changed the run's trace from separating it from newer runs.
func (r *Run) updateMethodCode() {
	if plan := r.results.Plan; plan != nil && plan.MethodCode != "" {
		r.spec.MethodCode = plan.MethodCode
	}
}

// selectsWithOthers reports whether a grid's run is selected as one of all runs, of a folder, of its grid or by a pattern.
// A user who names a superseded run itself wants its figures.
func (c Config) selectsWithOthers(grid gridKey, name string) bool {
	if len(c.Selectors) == 0 {
		return true
	}
	return slices.ContainsFunc(c.Selectors, func(selector string) bool {
		matchesOthers := selector != name && matchesName(selector, name)
		return matchesOthers || filepath.Clean(selector) == grid.folder
	})
}

func (b *builder) listMissingRuns(grid gridKey, plan *result.GridPlan, current []*Run) {
	exists := map[result.GridRun]bool{}
	for _, r := range current {
		exists[result.ParseGridRun(r.spec.Name)] = true
	}
	for _, name := range plan.Runs {
		if exists[result.ParseGridRun(name)] || !b.selectsWithOthers(grid, name) {
			continue
		}
		isUnreadable := slices.ContainsFunc(current, func(r *Run) bool { return strings.HasSuffix(r.name, name) })
		if !isUnreadable {
			b.table.Excluded = append(b.table.Excluded, ExcludedRun{Run: name, State: stateMissing, Reason: "the grid's command trains it"})
		}
	}
}

func (b *builder) listSuperseded(r *Run, reason string) {
	b.table.Superseded = append(b.table.Superseded, ExcludedRun{Run: r.name, State: string(result.Superseded), Reason: reason})
}

func (b *builder) listSupersededAttacks(r *Run) {
	var reasons []string
	for _, record := range r.results.Records {
		if record.State != result.Superseded || record.Request == "" {
			continue
		}
		attacks, _ := parseAttacks(record) // An unreadable one had no figure either.
		for _, a := range attacks {
			reasons = append(reasons, fmt.Sprintf("earlier results of %s (%s, %s), whose entry or inputs have changed",
				a.name, a.conditions[threatKey], a.conditions[imagesKey]))
		}
	}

	slices.Sort(reasons)
	for _, reason := range slices.Compact(reasons) {
		b.listSuperseded(r, reason)
	}
}

// noteMissingAttacks warns that a worst case is incomplete.
func (b *builder) noteMissingAttacks(r *Run) {
	plan := r.results.Plan
	if plan == nil || !r.IsDone() || len(plan.Attacks) != len(plan.Requests) {
		return
	}
	for i, request := range plan.Requests {
		if request == "" || !r.results.HasRequest(request) {
			b.addNotes(r, fmt.Sprintf("the grid's attack with %s is missing; the grid's command runs it", plan.Attacks[i]))
		}
	}
}
