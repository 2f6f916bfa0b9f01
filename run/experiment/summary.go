package experiment

import (
	"cmp"
	"slices"
	"strconv"

	"mp/internal/lists"
	"mp/run/stored"
)

// Summary is what a list of runs shows of one run. Its figures are those that a Table averages.
type Summary struct {
	Label   string           `json:"label,omitempty"`   // see stored.LabelRuns
	Robust  []RobustAccuracy `json:"robust,omitempty"`  // in the order of sortForList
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
	b := newBuilder(Config{})
	all := slices.Concat(lists.Map(runs, b.measure)...)
	d := newDescriber(all)
	sets := lists.GroupBy(all, measurement.Key)
	sortForList(sets)

	byRun := map[*stored.Run][]RobustAccuracy{}
	for _, m := range slices.Concat(sets...) {
		byRun[m.run] = append(byRun[m.run], RobustAccuracy{Conditions: d.describe(m), Accuracy: m.Summarize()})
	}
	return byRun
}

// sortForList puts first the sets of equal measurements that represent their runs best: those of full attacks on
// enough held-out images, then those that most runs share, and of those a union. The stronger attack wins a tie.
func sortForList(sets [][]measurement) {
	all := slices.Concat(sets...)
	runsByBall := countRuns(all, measurement.DescribeBall)
	runsByConditions := countRuns(all, func(m measurement) string { return m.Conditions.Key() })
	slices.SortFunc(sets, func(a, b []measurement) int {
		x := a[0]
		y := b[0]
		return cmp.Or(
			slices.Compare(rankEvidence(x.Attacks), rankEvidence(y.Attacks)),
			cmp.Compare(runsByBall[y.DescribeBall()], runsByBall[x.DescribeBall()]),
			cmp.Compare(runsByConditions[y.Conditions.Key()], runsByConditions[x.Conditions.Key()]),
			cmp.Compare(len(y.Threats), len(x.Threats)),
			cmp.Compare(len(b), len(a)),
			cmp.Compare(x.Robust, y.Robust),
			cmp.Compare(y.Attacks[0].Images, x.Attacks[0].Images),
			stored.CompareWords(x.Key(), y.Key()))
	})
}

// countRuns returns the number of runs that have a measurement with each key.
func countRuns(all []measurement, key func(measurement) string) map[string]int {
	counts := map[string]int{}
	for _, same := range lists.GroupBy(all, key) {
		counts[key(same[0])] = len(lists.GroupBy(same, func(m measurement) string { return m.run.Name }))
	}
	return counts
}

// rankEvidence is lowest for a split without training images, then for attacks that are not all weakened, and then for
// a complete split or a large sample.
func rankEvidence(attacks []stored.Attack) []int {
	const largeSample = 500 // expensive attacks rarely get a complete split
	a := attacks[0]
	training := slices.Index([]string{"all", "train"}, a.Settings.Get("split"))

	var weakened, small int
	if !slices.ContainsFunc(attacks, stored.Attack.IsUntargetedAndDirect) {
		weakened = 1
	}
	if a.Images < min(largeSample, a.Settings.Int("split_images")) {
		small = 1
	}
	return []int{training, weakened, small}
}

// hasSeveralSeeds reports whether the seed is among the differences.
func hasSeveralSeeds(runs []*stored.Run) bool {
	return slices.ContainsFunc(runs, func(r *stored.Run) bool { return r.Spec.Seed != runs[0].Spec.Seed })
}
