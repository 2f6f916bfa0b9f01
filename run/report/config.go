package report

import (
	"cmp"
	"slices"
	"strings"

	"mp/run/stored"
)

// addConfigSection adds the runs' options.
func (b *builder) addConfigSection() {
	b.startSection(2, "what", "Configuration")
	if b.runs.isComparison() {
		b.addOptionDifferences()
	}
	common, caption := b.runs.commonOptions()
	if len(common) > 0 {
		b.add(optionTable(common, caption))
	} else if !b.runs.isComparison() {
		b.addMissing(nil, "The run's options are unknown: there is no `job.yaml`, and the event log does not contain them.")
	}
	b.addAttackSettings()
}

// addChosenOptions adds each run's model, recipe and the options that the user set.
func (b *builder) addChosenOptions() {
	t := Table{Caption: "Chosen options. The appendix has all of them.",
		Columns: []Column{{"run", false}, {"model", false}, {"recipe", false}, {"options", false}}}
	differences := listDifferences(b.runs...)
	for _, r := range b.runs {
		t.Rows = append(t.Rows, []string{r.Name, r.modelName(), r.option("recipe"), listChosenOptions(r, differences)})
	}
	b.add(dropEmptyColumns(t))

	for _, r := range b.runs {
		for _, parent := range r.source.Parents() {
			if isDirect := !strings.Contains(parent.Path, "."); isDirect {
				b.add(paragraphf("%s was %s.", r.Name, r.displayText(parent.String())))
			}
		}
	}
}

// listChosenOptions omits what has its own column or sentence, and a dataset that all runs share.
func listChosenOptions(r *Run, differences []stored.Difference) string {
	differs := func(name string) bool {
		return slices.ContainsFunc(differences, func(d stored.Difference) bool { return d.Name == name })
	}
	chosen := slices.DeleteFunc(r.source.ListChosen(), func(o stored.Option) bool {
		isShownElsewhere := slices.Contains([]string{"model", "recipe", "init", "pretrained"}, o.Name)
		isSharedDataset := o.Name == "data" && !differs(o.Name)
		return isShownElsewhere || isSharedDataset
	})
	for i, o := range chosen {
		chosen[i] = stored.NewOption(o.Name, abbreviateValue(o.Value))
	}
	if differs("seed") {
		chosen = append(chosen, stored.NewOption("seed", r.option("seed")))
	}
	if weights := r.initialWeights(); weights != "" {
		chosen = append(chosen, stored.NewOption("initialized from", weights))
	}
	return stored.JoinOptions(chosen)
}

// listDifferences returns the options in which runs differ.
func listDifferences(runs ...*Run) []stored.Difference {
	return stored.CompareOptions(listSources(runs...))
}

// formatValue returns the run's value of an option that differs.
func (r *Run) formatValue(d stored.Difference) string {
	return abbreviateValue(r.displayText(d.Values[r.source.Name]))
}

// addOptionDifferences adds a table of the options in which the runs differ, with one column per
// run.
func (b *builder) addOptionDifferences() {
	differ := listDifferences(b.runs...)
	if len(differ) == 0 {
		b.add(paragraphf("All runs have the same options."))
		return
	}
	const runsPerTable = 4 // more columns do not fit the page
	for runs := range slices.Chunk(b.runs, runsPerTable) {
		t := Table{Caption: "Options in which the runs differ.", Columns: []Column{{"option", false}}}
		for _, r := range runs {
			t.Columns = append(t.Columns, Column{Title: r.Name})
		}
		for _, d := range differ {
			row := []string{d.Name}
			for _, r := range runs {
				row = append(row, cmp.Or(r.formatValue(d), "–"))
			}
			if slices.ContainsFunc(runs, func(r *Run) bool { return r.formatValue(d) != "" }) {
				t.Rows = append(t.Rows, row)
			}
		}
		b.add(t)
	}
}

// abbreviateValue shortens a value that could fill a page, such as the weights of many classes.
func abbreviateValue(value string) string {
	const maxRunes = 300
	if runes := []rune(value); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "… (see job.yaml)"
	}
	return value
}

// commonOptions returns the non-empty, applicable options that all runs share, and a caption for
// them.
func (rs runSet) commonOptions() ([]Fact, string) {
	anyAdversarial := slices.ContainsFunc(rs, (*Run).isAdversarial)

	var out []Fact
	for _, name := range stored.ListSharedOptions(listSources(rs...)) {
		value := rs[0].option(name)
		inapplicable := strings.HasPrefix(name, "adv-") && !anyAdversarial
		if value == "" || inapplicable {
			continue
		}
		out = append(out, Fact{name, abbreviateValue(value)})
	}

	if rs.isComparison() {
		return out, "Options that all runs share."
	}
	return out, "The run's `mp train` options."
}

// optionTable lays out options in three pairs of columns, in column-major order.
func optionTable(facts []Fact, caption string) Table {
	const pairs = 3
	t := Table{Caption: strings.ReplaceAll(caption, "`", "")}
	for range pairs {
		t.Columns = append(t.Columns, Column{Title: "option"}, Column{Title: "value"})
	}

	rows := (len(facts) + pairs - 1) / pairs
	for i := range rows {
		var row []string
		for j := range pairs {
			if k := j*rows + i; k < len(facts) {
				row = append(row, facts[k].Name, facts[k].Value)
			} else {
				row = append(row, "", "")
			}
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}
