package experiment

import (
	"slices"
	"strconv"

	"mp/internal/lists"
	"mp/run/stored"
)

// Summary is what a list of runs shows of one run. Its figures are those that a Table averages.
type Summary struct {
	Label   string           `json:"label,omitempty"`   // see stored.LabelRuns
	Robust  []RobustAccuracy `json:"robust,omitempty"`  // starting with the headline
	Options []stored.Option  `json:"options,omitempty"` // the user's choices that differ between the runs
	Parents []stored.Parent  `json:"parents,omitempty"`

	UnreadableResults int `json:"unreadable_results,omitempty"` // Robust omits them
}

// RobustAccuracy is a run's worst case under one set of conditions.
type RobustAccuracy struct {
	Conditions
	stored.Accuracy
}

// Summarize returns the summary of each readable run, by name.
func Summarize(runs []*stored.Run) map[string]Summary {
	runs = stored.PrepareRuns(runs)
	groups := stored.GroupRuns(runs)
	shown, _ := stored.SelectChoices(groups)
	options := stored.NewOptionPrinter(groups, shown)
	robust := listRobustAccuracies(runs)
	labels := stored.LabelRuns(runs)
	showsSeeds := hasSeveralSeeds(runs)

	summaries := map[string]Summary{}
	for _, g := range groups {
		chosen := slices.Clip(options.ListChosen(g))
		for _, r := range g.Runs {
			s := Summary{Label: labels[r], Robust: robust[r], Options: chosen, Parents: r.Parents(), UnreadableResults: len(r.Results.Problems)}
			if showsSeeds && r.Spec.Seed != 0 {
				s.Options = append(s.Options, stored.NewOption("seed", strconv.FormatUint(r.Spec.Seed, 10)))
			}
			summaries[r.Name] = s
		}
	}
	return summaries
}

func listRobustAccuracies(runs []*stored.Run) map[*stored.Run][]RobustAccuracy {
	var all []measurement
	for _, r := range runs {
		if r.IsDone() {
			ranked, _ := r.RankWorstCases() // each has its warnings
			all = append(all, lists.Map(ranked, func(w stored.WorstCase) measurement { return newMeasurement(r, w) })...)
		}
	}

	d := newDescriber(all)
	byRun := map[*stored.Run][]RobustAccuracy{}
	for _, m := range all {
		byRun[m.run] = append(byRun[m.run], RobustAccuracy{Conditions: d.describe(m), Accuracy: m.Summarize()})
	}
	return byRun
}

// hasSeveralSeeds reports whether the seed is among the differences.
func hasSeveralSeeds(runs []*stored.Run) bool {
	return slices.ContainsFunc(runs, func(r *stored.Run) bool { return r.Spec.Seed != runs[0].Spec.Seed })
}
