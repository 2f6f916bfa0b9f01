package experiment

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// Summary is what a list of runs shows of one run. Its figures are those that a Table averages.
type Summary struct {
	Robust  []RobustAccuracy `json:"robust,omitempty"`  // first under the conditions that most runs share; of those, a union
	Options []Option         `json:"options,omitempty"` // the user's choices that differ between the runs
	Parents []Parent         `json:"parents,omitempty"`
}

// RobustAccuracy is a run's worst case under one set of conditions.
type RobustAccuracy struct {
	Conditions
	Top1 float64 `json:"top1"` // per cent
}

// Option is an option's value for display.
type Option struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// JoinOptions returns text such as "model resnet8, lr 0.1".
func JoinOptions(options []Option) string {
	return strings.Join(collect(options, func(o Option) string { return o.Name + " " + o.Value }), ", ")
}

// Difference is an option in which runs differ.
type Difference struct {
	Name      string            `json:"name"`
	Values    map[string]string `json:"values"`  // by run
	IsImplied bool              `json:"implied"` // it follows from the others
}

// Summarize returns the summary of each readable run, by name.
func Summarize(runs []*Run) map[string]Summary {
	runs = prepareRuns(runs)
	groups := groupRuns(runs)
	shown, _ := selectChoices(groups)
	options := newOptionPrinter(groups, shown)
	robust := listRobustAccuracies(runs)
	showsSeeds := hasSeveralSeeds(runs)

	summaries := map[string]Summary{}
	for _, g := range groups {
		chosen := slices.Clip(options.listChosen(g))
		for _, r := range g.runs {
			s := Summary{Robust: robust[r], Options: chosen, Parents: r.Parents()}
			if showsSeeds && r.spec.Seed != 0 {
				s.Options = append(s.Options, Option{Name: "seed", Value: strconv.FormatUint(r.spec.Seed, 10)})
			}
			summaries[r.name] = s
		}
	}
	return summaries
}

// selectChoices is selectColumns, but also shows the constants of a method that the user set.
func selectChoices(groups []group) (shown, implied []string) {
	shown, following := selectColumns(groups)
	for _, name := range following {
		if slices.ContainsFunc(groups, func(g group) bool { return g.isChosen(name) }) {
			shown = append(shown, name)
		} else {
			implied = append(implied, name)
		}
	}
	return shown, implied
}

func hasSeveralSeeds(runs []*Run) bool {
	return slices.ContainsFunc(runs, func(r *Run) bool { return r.spec.Seed != runs[0].spec.Seed })
}

func listRobustAccuracies(runs []*Run) map[*Run][]RobustAccuracy {
	b := newBuilder(Config{})
	all := slices.Concat(collect(runs, b.measure)...)
	d := newDescriber(all)
	sets := groupBy(all, measurement.key)
	slices.SortFunc(sets, func(a, b []measurement) int {
		return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(len(b[0].threats), len(a[0].threats)), compareWords(a[0].key(), b[0].key()))
	})

	byRun := map[*Run][]RobustAccuracy{}
	for _, m := range slices.Concat(sets...) {
		byRun[m.run] = append(byRun[m.run], RobustAccuracy{Conditions: d.describe(m), Top1: *m.result.Robust})
	}
	return byRun
}

// CompareOptions returns the options in which runs differ, starting with those that the user chose.
func CompareOptions(runs []*Run) []Difference {
	runs = prepareRuns(runs)
	groups := groupRuns(runs)
	shown, implied := selectChoices(groups)
	if hasSeveralSeeds(runs) {
		shown = append(shown, "seed")
	}
	names := slices.Concat(shown, implied)
	options := newOptionPrinter(groups, names)

	return collect(names, func(name string) Difference {
		d := Difference{Name: name, Values: map[string]string{}, IsImplied: slices.Contains(implied, name)}
		for _, g := range groups {
			for _, r := range g.runs {
				d.Values[r.name] = options.format(g, name)
				if name == "seed" {
					d.Values[r.name] = strconv.FormatUint(r.spec.Seed, 10)
				}
			}
		}
		return d
	})
}

// ListChosen names the options that the user set.
func (r *Run) ListChosen() []string { return r.listStages()[0].listChosen().listOptionNames() }
