package experiment

import (
	"fmt"
	"math"
	"slices"

	"mp/internal/badinput"
	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/stored"
)

// States that a finished run has only in a table.
const (
	stateDuplicate  = "duplicate" // a newer run has the same options and seed
	stateUnmeasured = "unmeasured"
)

// Table has a row for each group of runs that differ only in their seed and were measured alike.
type Table struct {
	Options  []string      `json:"options"`         // that distinguish the groups
	Implied  []string      `json:"implied_options"` // others that differ, and that Options determine
	Rows     []Row         `json:"rows"`
	Excluded []ExcludedRun `json:"excluded"`
	Notes    []Note        `json:"notes"`

	Columns    []string      `json:"columns,omitempty"`    // the keys of Row.Columns, in order
	Superseded []ExcludedRun `json:"superseded,omitempty"` // runs and attacks that their grid's file no longer describes

	groups      []stored.Group
	showsEpochs bool
}

// Row summarizes the seeds of a group. Accuracies are top-1, in per cent, and nil if they were not measured.
type Row struct {
	Options map[string]string `json:"options"` // of Table.Options and Table.Implied
	Conditions
	Count      int           `json:"count"`
	Clean      *Statistic    `json:"clean"`      // on Images
	Robust     *Statistic    `json:"robust"`     // on Images, under the worst of Attacks for each
	Validation *Statistic    `json:"validation"` // as logged, on all validation images
	Runs       []RunResult   `json:"runs"`
	Excluded   []ExcludedRun `json:"excluded"` // the runs with these options that are in no row

	Columns   map[string]*Statistic `json:"columns,omitempty"`   // robust accuracies; see Config.Columns
	Selection string                `json:"selection,omitempty"` // the metric and the images that selected the best weights

	label string // names the runs
	group stored.Group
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
	Epoch      int      `json:"epoch,omitempty"` // of the weights
	Clean      *float64 `json:"clean"`
	Robust     *float64 `json:"robust"`
	Validation *float64 `json:"validation"`

	Columns map[string]*float64 `json:"columns,omitempty"`
	Parents []stored.Parent     `json:"parents,omitempty"`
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
	Weights string          // checkpoint.WeightsBest or WeightsLast; empty: all that were attacked, or else the best
	Attacks []string        // names; empty: all
	Outputs []stored.Attack // from outside the runs; each counts for the runs that have its weights

	Columns   []string // of ColumnChoices: what gets its own column
	Selectors []string // by which the user named the runs
}

// Validate returns an error for invalid options.
func (c Config) Validate() error {
	if !slices.Contains([]string{"", checkpoint.WeightsBest, checkpoint.WeightsLast}, c.Weights) {
		return badinput.New(fmt.Sprintf("--weights %q: must be best or last", c.Weights))
	}
	for _, name := range c.Columns {
		if !slices.Contains(ColumnChoices(), name) {
			return badinput.New(fmt.Sprintf("--columns %q: must be attack, eps, dataset or epoch, or several with commas", name))
		}
	}
	if slices.Contains(c.Columns, byDataset) && c.hasAccuracyColumns() {
		return badinput.New("--columns dataset gives each attack and eps its own row: remove attack and eps")
	}
	return nil
}

// builder holds the state of NewTable.
type builder struct {
	Config
	table    Table
	entries  [][]entry     // of each row
	measured []measurement // those of one entry of each row
	columns  []column
	datasets map[string]dataset // by datasetKey; nil without a column per dataset
	notes    map[string]int     // index in table.Notes, by text
}

func newBuilder(c Config) *builder {
	return &builder{Config: c, table: Table{Rows: []Row{}, Excluded: []ExcludedRun{}, Notes: []Note{}}, notes: map[string]int{}}
}

// NewTable summarizes runs. Every run is in a row, in Excluded or in Superseded.
func NewTable(runs []*stored.Run, c Config) (*Table, error) {
	b := newBuilder(c)
	t := &b.table
	t.showsEpochs = slices.Contains(c.Columns, byEpoch)

	runs = b.applyGridPlans(stored.PrepareRuns(runs))
	for _, r := range runs {
		b.addNotes(r, r.Notes...)
		if r.IsDone() {
			b.addNotes(r, r.Results.Notes...)
		}
		if r.Options == nil {
			t.Excluded = append(t.Excluded, ExcludedRun{Run: r.Name, State: r.State, Reason: r.Reason})
		}
	}

	t.groups = stored.GroupRuns(runs)
	t.Options, t.Implied = stored.SelectColumns(t.groups)
	slices.SortStableFunc(t.groups, func(a, b stored.Group) int {
		return slices.CompareFunc(lists.Map(t.Options, a.Options.Format), lists.Map(t.Options, b.Options.Format), stored.CompareValues)
	})
	stored.NoteContents(t.groups, t.Implied, b.addNoteToAll)
	for _, g := range t.groups {
		b.addGroup(g)
	}

	if slices.Contains(c.Columns, byDataset) {
		b.nameDatasets()
	}
	d := newDescriber(b.measured)
	for i, entries := range b.entries {
		if len(entries) > 0 {
			b.fillRow(&t.Rows[i], entries, d)
		}
	}

	slices.SortFunc(b.columns, compareColumns)
	t.Columns = append(t.Columns, lists.Map(b.columns, column.title)...)
	if c.hasAccuracyColumns() && len(t.Columns) == 0 {
		b.addNoteToAll(runs, "there are no columns per attack or eps, because these runs have no results of attacks")
	}

	if err := c.Validate(); err != nil {
		return t, err
	}
	return t, b.checkSelection(runs)
}

// checkSelection returns an error if a part of the Config matches nothing.
func (b *builder) checkSelection(runs []*stored.Run) error {
	for _, name := range b.Attacks {
		hasAttack := func(m measurement) bool {
			return slices.ContainsFunc(m.Attacks, func(a stored.Attack) bool { return a.Algorithm() == name })
		}
		if !slices.ContainsFunc(b.measured, hasAttack) {
			return badinput.New(fmt.Sprintf("--attack %q: no finished run has a result of it for the selected weights; without --attack, the table lists all attacks", name))
		}
	}
	for _, a := range b.Outputs {
		if !slices.ContainsFunc(runs, func(r *stored.Run) bool { return r.IsDone() && r.Results.HasWeightsOf(a) }) {
			return badinput.New(fmt.Sprintf("a folder has results of %s for the weights %.12s, which match no finished run: add that run, or attack it again", a.Algorithm(), a.Settings.Get("checkpoint_sha256")))
		}
	}
	return nil
}

func (b *builder) addNotes(r *stored.Run, texts ...string) {
	for _, text := range texts {
		if _, ok := b.notes[text]; !ok {
			b.notes[text] = len(b.table.Notes)
			b.table.Notes = append(b.table.Notes, Note{Text: text})
		}
		if note := &b.table.Notes[b.notes[text]]; !slices.Contains(note.Runs, r.Name) {
			note.Runs = append(note.Runs, r.Name)
		}
	}
}

// addGroup adds a row for each way in which the group's runs were measured, or else an empty one.
func (b *builder) addGroup(g stored.Group) {
	sets := lists.GroupBy(b.measureGroup(g), entry.key)
	slices.SortFunc(sets, func(a, b []entry) int { return stored.CompareWords(a[0].key(), b[0].key()) })
	for i, set := range sets {
		sets[i] = stored.KeepNewest(set, entry.run)
		b.measured = append(b.measured, sets[i][0]...)
	}

	counted := lists.Map(slices.Concat(sets...), entry.run)
	row := Row{Options: map[string]string{}, Runs: []RunResult{}, Excluded: listExcluded(g, counted), label: labelRuns(g.Runs), group: g}
	for _, name := range slices.Concat(b.table.Options, b.table.Implied) {
		row.Options[name] = g.Options.Format(name)
	}
	b.table.Excluded = append(b.table.Excluded, row.Excluded...)

	if len(sets) == 0 {
		sets = [][]entry{nil}
	}
	for _, set := range sets {
		b.table.Rows = append(b.table.Rows, row)
		b.entries = append(b.entries, set)
	}
}

// fillRow sets the conditions and the figures of a row, and adds its notes.
func (b *builder) fillRow(row *Row, entries []entry, d describer) {
	runs := lists.Map(entries, entry.run)
	b.noteMachineOptions(runs)
	b.noteSharedStart(runs)
	b.noteValidationNoise(runs)
	row.label = labelRuns(runs)
	row.Selection = b.noteSelection(entries)
	row.Conditions = b.describeEntry(entries[0], d)

	row.Count = len(entries)
	row.Runs = lists.Map(entries, func(e entry) RunResult { return b.computeResult(e, d) })
	row.Clean = summarize(lists.Map(row.Runs, func(r RunResult) *float64 { return r.Clean }))
	row.Robust = summarize(lists.Map(row.Runs, func(r RunResult) *float64 { return r.Robust }))
	row.Validation = summarize(lists.Map(row.Runs, func(r RunResult) *float64 { return r.Validation }))
	row.Columns = map[string]*Statistic{}
	for title := range row.Runs[0].Columns {
		row.Columns[title] = summarize(lists.Map(row.Runs, func(r RunResult) *float64 { return r.Columns[title] }))
	}
}

// measureGroup returns the worst cases of the finished runs, and the validation of each seed that has none.
func (b *builder) measureGroup(g stored.Group) (all []entry) {
	done := g.ListDone()
	isAttacked := map[string]bool{}
	for _, r := range done {
		for _, e := range b.listEntries(r) {
			all = append(all, e)
			isAttacked[r.SeedKey()] = true
		}
	}
	for _, r := range done {
		if m, ok := b.measureUnattacked(r); ok && !isAttacked[r.SeedKey()] {
			all = append(all, entry{m})
		}
	}
	return all
}

func listExcluded(g stored.Group, counted []*stored.Run) []ExcludedRun {
	isCounted := map[*stored.Run]bool{}
	bySeed := map[string]*stored.Run{}
	for _, r := range counted {
		isCounted[r] = true
		bySeed[r.SeedKey()] = r
	}

	excluded := []ExcludedRun{}
	for _, r := range g.Runs {
		e := ExcludedRun{Run: r.Name, State: r.State, Reason: r.Reason}
		switch other := bySeed[r.SeedKey()]; {
		case isCounted[r]:
			continue
		case r.IsDone() && other != nil:
			e.State = stateDuplicate
			e.Reason = fmt.Sprintf("%s also has seed %d", other.Name, r.Spec.Seed)
		case r.IsDone():
			e.State = stateUnmeasured
			e.Reason = "it has no attack and no logged validation of these weights"
		}
		excluded = append(excluded, e)
	}
	return excluded
}

// summarize returns nil unless all figures are present and finite.
func summarize(figures []*float64) *Statistic {
	n := float64(len(figures))
	sum := 0.
	for _, v := range figures {
		if v == nil {
			return nil
		}
		sum += *v
	}

	s := &Statistic{Mean: sum / n}
	squares := 0.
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
