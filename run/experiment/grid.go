package experiment

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/run/result"
	"mp/run/stored"
)

// stateMissing is the state of a run that a grid's file specifies, but that does not exist.
const stateMissing = "missing"

// gridKey identifies a grid. Folders may have unrelated grids of the same name.
type gridKey struct{ folder, name string }

func identifyGrid(r *stored.Run) gridKey {
	return gridKey{folder: filepath.Dir(r.Name), name: result.ParseGridRun(r.Spec.Name).Grid}
}

// applyGridPlans returns the runs without those that their grid's file no longer specifies. It lists these in the table,
// with the superseded attacks, and with the runs and attacks that are missing.
func (b *builder) applyGridPlans(runs []*stored.Run) (current []*stored.Run) {
	var grids []gridKey
	newest := map[gridKey]result.Store{}
	for _, r := range runs {
		key := identifyGrid(r)
		if key.name == "" || !r.Results.PlanTime.After(newest[key].PlanTime) {
			continue
		}
		if newest[key].Plan == nil {
			grids = append(grids, key)
		}
		newest[key] = r.Results.Store
	}

	for _, r := range runs {
		key := identifyGrid(r)
		switch plan := newest[key].Plan; {
		case plan == nil:
		case isSpecifiedBy(r, plan):
			updateMethodCode(r)
			b.listSupersededAttacks(r)
			b.noteMissingAttacks(r)
		case b.selectsWithOthers(key, r.Spec.Name):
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

func isSpecifiedBy(r *stored.Run, plan *result.GridPlan) bool {
	if own := r.Results.Plan; own != nil && own.IsSuperseded {
		return false
	}
	id := result.ParseGridRun(r.Spec.Name).ID
	return slices.ContainsFunc(plan.Runs, func(name string) bool { return strings.HasSuffix(name, id) })
}

// updateMethodCode keeps an edit that has not changed the run's trace from separating it from newer runs.
func updateMethodCode(r *stored.Run) {
	if plan := r.Results.Plan; plan != nil && plan.MethodCode != "" {
		r.Spec.MethodCode = plan.MethodCode
	}
}

// selectsWithOthers reports whether a grid's run is selected as one of all runs, of a folder, of its grid or by a pattern.
// A user who names a superseded run itself wants its figures.
func (c Config) selectsWithOthers(grid gridKey, name string) bool {
	if len(c.Selectors) == 0 {
		return true
	}
	return slices.ContainsFunc(c.Selectors, func(selector string) bool {
		matchesOthers := selector != name && stored.MatchesName(selector, name)
		return matchesOthers || filepath.Clean(selector) == grid.folder
	})
}

func (b *builder) listMissingRuns(grid gridKey, plan *result.GridPlan, current []*stored.Run) {
	exists := map[result.GridRun]bool{}
	for _, r := range current {
		exists[result.ParseGridRun(r.Spec.Name)] = true
	}
	for _, name := range plan.Runs {
		if exists[result.ParseGridRun(name)] || !b.selectsWithOthers(grid, name) {
			continue
		}
		isUnreadable := slices.ContainsFunc(current, func(r *stored.Run) bool { return strings.HasSuffix(r.Name, name) })
		if !isUnreadable {
			b.table.Excluded = append(b.table.Excluded, ExcludedRun{Run: name, State: stateMissing, Reason: "the grid's command trains it"})
		}
	}
}

func (b *builder) listSuperseded(r *stored.Run, reason string) {
	b.table.Superseded = append(b.table.Superseded, ExcludedRun{Run: r.Name, State: string(result.Superseded), Reason: reason})
}

func (b *builder) listSupersededAttacks(r *stored.Run) {
	var reasons []string
	for _, record := range r.Results.Records {
		if record.State != result.Superseded || record.Request == "" {
			continue
		}
		attacks, _ := stored.ListAttacks(record) // An unreadable one had no figure either.
		for _, a := range attacks {
			reasons = append(reasons, fmt.Sprintf("earlier results of %s (%s, %s), whose entry or inputs have changed",
				a.Algorithm(), a.Conditions[stored.ThreatKey], a.Conditions[stored.ImagesKey]))
		}
	}

	slices.Sort(reasons)
	for _, reason := range slices.Compact(reasons) {
		b.listSuperseded(r, reason)
	}
}

// noteMissingAttacks warns that a worst case is incomplete.
func (b *builder) noteMissingAttacks(r *stored.Run) {
	plan := r.Results.Plan
	if plan == nil || !r.IsDone() || len(plan.Attacks) != len(plan.Requests) {
		return
	}
	for i, request := range plan.Requests {
		if request == "" || !r.Results.HasRequest(request) {
			b.addNotes(r, fmt.Sprintf("the grid's attack with %s is missing; the grid's command runs it", plan.Attacks[i]))
		}
	}
}
