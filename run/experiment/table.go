package experiment

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"mp/internal/badinput"
	"mp/run/checkpoint"
)

// Table has a row for each group of runs that differ only in their seed and were measured alike.
type Table struct {
	Options  []string      `json:"options"`         // that distinguish the groups
	Implied  []string      `json:"implied_options"` // others that differ, and that Options determine
	Rows     []Row         `json:"rows"`
	Excluded []ExcludedRun `json:"excluded"`
	Notes    []Note        `json:"notes"`

	groups []group
}

// Row summarizes the seeds of a group. Accuracies are top-1, in per cent, and nil if they were not measured.
type Row struct {
	Options map[string]string `json:"options"` // of Table.Options and Table.Implied
	Conditions
	Count      int           `json:"count"`
	Clean      *Statistic    `json:"clean"`      // on Images
	Robust     *Statistic    `json:"robust"`     // on Images, under the worst of Attacks for each
	Validation *Statistic    `json:"validation"` // clean, on all validation images
	Runs       []RunResult   `json:"runs"`
	Excluded   []ExcludedRun `json:"excluded"` // the runs with these options that are in no row
}

// Conditions describe how the runs of a row were measured.
type Conditions struct {
	Images     string `json:"images"`
	Weights    string `json:"weights"`
	Threat     string `json:"threat"`
	Attacks    string `json:"attacks"`
	Evaluation string `json:"evaluation"` // other settings that differ between rows, such as the precision
}

// Statistic summarizes a figure over seeds.
type Statistic struct {
	Mean float64  `json:"mean"`
	Std  *float64 `json:"std"` // sample standard deviation; nil for one seed
}

// RunResult holds one run's figures in a Row.
type RunResult struct {
	Run        string   `json:"run"`
	Seed       uint64   `json:"seed"`
	Clean      *float64 `json:"clean"`
	Robust     *float64 `json:"robust"`
	Validation *float64 `json:"validation"`
}

// ExcludedRun is a run that counts in no row.
type ExcludedRun struct {
	Run    string `json:"run"`
	State  string `json:"state"`
	Reason string `json:"reason"`
}

// Note is a caveat about some runs.
type Note struct {
	Text string   `json:"text"`
	Runs []string `json:"runs"`
}

// Config selects the results that a table uses.
type Config struct {
	Weights string   // checkpoint.WeightsBest or WeightsLast; empty: all that were attacked, or else the best
	Attacks []string // names; empty: all
	Outputs []Attack // from outside the runs; each counts for the runs that have its weights
}

// Validate returns an error for invalid options.
func (c Config) Validate() error {
	if !slices.Contains([]string{"", checkpoint.WeightsBest, checkpoint.WeightsLast}, c.Weights) {
		return badinput.New(fmt.Sprintf("--weights %q: must be best or last", c.Weights))
	}
	return nil
}

// builder holds the state of NewTable.
type builder struct {
	Config
	table    Table
	measured []measurement  // one of each row's; zero for a row without runs
	notes    map[string]int // index in table.Notes, by text
}

// NewTable summarizes runs. Every run is in a row or in Excluded.
func NewTable(runs []*Run, c Config) (*Table, error) {
	runs = slices.SortedStableFunc(slices.Values(runs), func(a, b *Run) int { return cmp.Or(a.started.Compare(b.started), cmp.Compare(a.name, b.name)) })
	b := builder{Config: c, table: Table{Rows: []Row{}, Excluded: []ExcludedRun{}, Notes: []Note{}}, notes: map[string]int{}}
	t := &b.table
	for _, r := range runs {
		if b.addNotes(r, r.notes...); r.options == nil {
			t.Excluded = append(t.Excluded, ExcludedRun{Run: r.name, State: r.state, Reason: r.reason})
		}
	}
	t.groups = groupRuns(runs)
	shown, implied := selectColumns(t.groups)
	t.Options, t.Implied = append([]string{}, shown...), append([]string{}, implied...)
	slices.SortStableFunc(t.groups, func(a, b group) int {
		return slices.CompareFunc(collect(shown, a.options.format), collect(shown, b.options.format), compareValues)
	})
	for _, g := range t.groups {
		b.addGroup(g)
	}
	describer := newDescriber(b.measured)
	for i, m := range b.measured {
		t.Rows[i].Conditions = describer.describe(m)
	}
	return t, cmp.Or(c.Validate(), b.checkSelection(runs))
}

// checkSelection returns an error if a part of the Config matches nothing.
func (b *builder) checkSelection(runs []*Run) error {
	for _, name := range b.Attacks {
		hasAttack := func(m measurement) bool {
			return slices.ContainsFunc(m.attacks, func(a Attack) bool { return a.name == name })
		}
		if !slices.ContainsFunc(b.measured, hasAttack) {
			return badinput.New(fmt.Sprintf("--attack %q: no finished run has a result of it for the selected weights; without --attack, the table lists all attacks", name))
		}
	}
	for _, a := range b.Outputs {
		if !slices.ContainsFunc(runs, func(r *Run) bool { return a.isOn(r) }) {
			return badinput.New(fmt.Sprintf("a folder has results of %s for the weights %.12s, which match no finished run: add that run, or attack it again", a.name, a.digest))
		}
	}
	return nil
}

func (b *builder) addNotes(r *Run, texts ...string) {
	for _, text := range texts {
		if _, ok := b.notes[text]; !ok {
			b.notes[text], b.table.Notes = len(b.table.Notes), append(b.table.Notes, Note{Text: text})
		}
		if note := &b.table.Notes[b.notes[text]]; !slices.Contains(note.Runs, r.name) {
			note.Runs = append(note.Runs, r.name)
		}
	}
}

// addGroup adds a row for each way in which the group's runs were measured, or else an empty one.
func (b *builder) addGroup(g group) {
	sets := groupBy(b.measureGroup(g), measurement.key)
	slices.SortFunc(sets, func(a, b []measurement) int { return cmp.Compare(a[0].key(), b[0].key()) })
	for i, set := range sets {
		sets[i] = keepNewest(set, func(m measurement) uint64 { return m.run.spec.Seed })
		b.noteMachineOptions(sets[i])
	}
	empty := Row{Options: map[string]string{}, Runs: []RunResult{}, Excluded: listExcluded(g, slices.Concat(sets...))}
	for _, name := range slices.Concat(b.table.Options, b.table.Implied) {
		empty.Options[name] = g.options.format(name)
	}
	b.table.Excluded = append(b.table.Excluded, empty.Excluded...)
	if len(sets) == 0 {
		b.table.Rows, b.measured = append(b.table.Rows, empty), append(b.measured, measurement{})
	}
	for _, set := range sets {
		row := empty
		row.Count, row.Runs = len(set), collect(set, func(m measurement) RunResult { return m.result })
		row.Clean = summarize(collect(row.Runs, func(r RunResult) *float64 { return r.Clean }))
		row.Robust = summarize(collect(row.Runs, func(r RunResult) *float64 { return r.Robust }))
		row.Validation = summarize(collect(row.Runs, func(r RunResult) *float64 { return r.Validation }))
		b.table.Rows, b.measured = append(b.table.Rows, row), append(b.measured, set[0])
	}
}

// measureGroup returns the worst cases of the finished runs, and the validation of each seed that has none.
func (b *builder) measureGroup(g group) (all []measurement) {
	done, isAttacked := g.listDone(), map[uint64]bool{}
	for _, r := range done {
		for _, m := range b.measure(r) {
			all, isAttacked[r.spec.Seed] = append(all, m), true
		}
	}
	for _, r := range done {
		if m, ok := b.measureUnattacked(r); ok && !isAttacked[r.spec.Seed] {
			all = append(all, m)
		}
	}
	return all
}

func (g group) listDone() []*Run {
	return slices.DeleteFunc(slices.Clone(g.runs), func(r *Run) bool { return !r.IsDone() })
}

func listExcluded(g group, counted []measurement) []ExcludedRun {
	isCounted, bySeed := map[*Run]bool{}, map[uint64]*Run{}
	for _, m := range counted {
		isCounted[m.run], bySeed[m.run.spec.Seed] = true, m.run
	}
	excluded := []ExcludedRun{}
	for _, r := range g.runs {
		e := ExcludedRun{Run: r.name, State: r.state, Reason: r.reason}
		switch other := bySeed[r.spec.Seed]; {
		case isCounted[r]:
			continue
		case r.IsDone() && other != nil:
			e.State, e.Reason = stateDuplicate, fmt.Sprintf("%s also has seed %d", other.name, r.spec.Seed)
		case r.IsDone():
			e.State, e.Reason = stateUnmeasured, "it has no attack and no logged validation of these weights"
		}
		excluded = append(excluded, e)
	}
	return excluded
}

// noteMachineOptions reports the differences that groupRuns has tolerated.
func (b *builder) noteMachineOptions(row []measurement) {
	options := collect(row, func(m measurement) values { return m.run.options })
	differing := slices.DeleteFunc(machineOptions(), func(name string) bool { return isDetermined(options, name, nil) })
	if len(differing) == 0 {
		return
	}
	for _, m := range row {
		b.addNotes(m.run, "averaged although mp chose different "+strings.Join(differing, ", ")+" for their workers")
	}
}

// summarize returns nil unless all figures are present and finite.
func summarize(figures []*float64) *Statistic {
	n, sum, squares := float64(len(figures)), 0., 0.
	for _, v := range figures {
		if v == nil {
			return nil
		}
		sum += *v
	}
	s := &Statistic{Mean: sum / n}
	for _, v := range figures {
		squares += (*v - s.Mean) * (*v - s.Mean)
	}
	if math.IsNaN(s.Mean+squares) || math.IsInf(squares, 0) {
		return nil
	}
	if n > 1 {
		s.Std = new(math.Sqrt(squares / (n - 1)))
	}
	return s
}
