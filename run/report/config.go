package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/run/job"
)

// addConfigSection adds the runs' options.
func (b *builder) addConfigSection() {
	b.startSection(2, "what", "Configuration")
	if b.isComparison() {
		b.addOptionDifferences()
	}
	common, caption := b.commonOptions()
	if len(common) > 0 {
		b.add(optionTable(common, caption))
	} else if !b.isComparison() {
		b.addMissing(nil, "The run's options are unknown: there is no `job.yaml`, and the event log does not contain them.")
	}
	b.addAttackSettings()
}

// addChosenOptions adds each run's model, recipe and the options that the user set.
func (b *builder) addChosenOptions() {
	t := Table{Caption: "Chosen options. The appendix has all of them.",
		Columns: []Column{{"run", false}, {"model", false}, {"recipe", false}, {"options", false}}}
	for _, r := range b.runs {
		t.Rows = append(t.Rows, []string{r.Name, r.modelName(), r.option("recipe"), strings.Join(b.listChosenOptions(r), ", ")})
	}
	b.add(dropEmptyColumns(t))

	for _, r := range b.runs {
		for _, parent := range r.parents {
			if isDirect := !strings.Contains(parent.Path, "."); isDirect {
				b.add(paragraphf("%s was %s.", r.Name, r.displayText(parent.String())))
			}
		}
	}
}

func (b *builder) listChosenOptions(r *Run) (chosen []string) {
	// A job's "given" lists only the options whose defaults follow from others.
	names := strings.Fields("training-method hyperparameters teacher extra-data freeze " + r.option("given"))
	if r.hasCustomConvolution() {
		names = append(names, "conv")
	}
	for _, name := range []string{"data", "seed"} {
		if !b.isCommonOption(name) {
			names = append(names, name)
		}
	}

	for _, name := range b.optionNames() {
		if value := r.option(name); value != "" && slices.Contains(names, name) {
			chosen = append(chosen, name+" "+abbreviateValue(value))
		}
	}
	if weights := r.initialWeights(); weights != "" {
		chosen = append(chosen, "initialized from "+weights)
	}
	return chosen
}

// optionNames returns the option names of all runs, in order of first appearance, without internal ones.
func (b *builder) optionNames() []string {
	var out []string
	seen := map[string]bool{"name": true}
	for _, o := range job.Options() {
		identifiesInput := o.Name == "data" || strings.HasSuffix(o.Name, "-sha256")
		if o.Hidden && !identifiesInput {
			seen[o.Name] = true
		}
	}
	for _, r := range b.runs {
		for _, item := range r.options {
			if name := fmt.Sprint(item.Key); !seen[name] {
				seen[name] = true
				out = append(out, name)
			}
		}
	}
	return out
}

// isCommonOption reports whether all runs have the same value of an option.
func (b *builder) isCommonOption(name string) bool {
	for _, r := range b.runs[1:] {
		if r.option(name) != b.runs[0].option(name) {
			return false
		}
	}
	return true
}

// addOptionDifferences adds a table of the options in which the runs differ, with one column per
// run.
func (b *builder) addOptionDifferences() {
	var differ []string
	for _, name := range b.optionNames() {
		if !b.isCommonOption(name) {
			differ = append(differ, name)
		}
	}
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
		for _, name := range differ {
			row := []string{name}
			for _, r := range runs {
				row = append(row, cmp.Or(abbreviateValue(r.option(name)), "–"))
			}
			if slices.ContainsFunc(runs, func(r *Run) bool { return r.option(name) != "" }) {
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
func (b *builder) commonOptions() ([]Fact, string) {
	anyAdversarial := false
	for _, r := range b.runs {
		anyAdversarial = anyAdversarial || r.isAdversarial()
	}
	var out []Fact
	for _, name := range b.optionNames() {
		value := b.runs[0].option(name)
		inapplicable := strings.HasPrefix(name, "adv-") && !anyAdversarial
		if !b.isCommonOption(name) || value == "" || inapplicable {
			continue
		}
		out = append(out, Fact{name, abbreviateValue(value)})
	}
	if b.isComparison() {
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
