package experiment

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/internal/lists"
	"mp/internal/plain"
	"mp/internal/table"
	"mp/run/result"
	"mp/run/stored"
)

const (
	maxNames         = 4 // of runs in a note
	maxOptionColumns = 5 // on a screen
)

const captionOfSeeds = ", mean ± standard deviation over n seeds"

// Layout returns the table for a screen: the runs, their results, and then their options, which share a column if
// there are many. Conditions that all figures share go below it.
func (t *Table) Layout() table.Layout { return t.layOut(len(t.Options) > maxOptionColumns) }

// sheet is a Layout under construction.
type sheet struct {
	table.Layout
	rows    []Row
	caption string
}

func (t *Table) layOut(mergesOptions bool) table.Layout {
	s := sheet{rows: t.Rows, caption: "Top-1 accuracy in %" + captionOfSeeds}
	s.Rows = make([][]string, len(t.Rows)+1)

	s.addColumn("runs", false, func(r Row) string { return r.label })
	s.addColumn("clean", true, func(r Row) string { return r.Clean.format() })
	if len(t.Columns) == 0 || slices.ContainsFunc(t.Rows, func(r Row) bool { return r.Robust != nil }) {
		s.addColumn("robust", true, func(r Row) string { return r.Robust.format() })
	}
	for _, title := range t.Columns {
		s.addColumn(title, true, func(r Row) string { return r.Columns[title].format() })
	}
	s.addColumn("n", true, func(r Row) string { return strconv.Itoa(r.Count) })
	if t.showsEpochs {
		s.addColumn(byEpoch, true, Row.formatEpochs)
	}
	s.addCondition(stored.ThreatKey, func(r Row) string { return r.Threat }) // robust accuracy means nothing without it

	options := stored.NewOptionPrinter(t.groups, t.Options)
	if mergesOptions {
		s.addColumn("options", false, func(r Row) string { return stored.JoinOptions(options.ListChosen(r.group)) })
	} else {
		for _, name := range t.Options {
			s.addColumn(name, false, func(r Row) string { return options.Format(r.group, name) })
		}
	}
	for i, name := range conditionNames() {
		if name != stored.ThreatKey {
			s.addCondition(name, func(r Row) string { return r.list()[i] })
		}
	}
	if slices.ContainsFunc(t.Rows, func(r Row) bool { return len(r.Excluded) > 0 }) {
		s.addColumn("excluded", false, func(r Row) string { return countStates(r.Excluded) })
	}

	s.Notes = append([]string{s.caption + "."}, t.listSelections()...)
	s.Notes = append(s.Notes, t.ListWarnings()...)
	if implied := slices.DeleteFunc(slices.Clone(t.Implied), stored.IsInternalOption); len(implied) > 0 {
		s.Notes = append(s.Notes, "Options that follow from these columns: "+strings.Join(implied, ", ")+". CSV and JSON have their values.")
	}
	return s.Layout
}

func (s *sheet) addColumn(title string, isNumeric bool, cell func(Row) string) {
	s.Rows[0] = append(s.Rows[0], title)
	s.Numeric = append(s.Numeric, isNumeric)
	for i, row := range s.rows {
		s.Rows[i+1] = append(s.Rows[i+1], cmp.Or(cell(row), "-"))
	}
}

// addCondition adds a column, or extends the caption if all rows agree.
func (s *sheet) addCondition(name string, cell func(Row) string) {
	applicable := slices.DeleteFunc(slices.Clone(s.rows), func(r Row) bool { return r.Attacks == "" && cell(r) == "" })
	distinct := slices.Compact(lists.Map(applicable, cell))
	if len(distinct) > 1 {
		s.addColumn(name, false, cell)
	} else if len(distinct) == 1 && distinct[0] != "" {
		s.caption += "; " + name + ": " + distinct[0]
	}
}

// listSelections returns a line for each way in which best weights were selected.
func (t *Table) listSelections() []string {
	rows := slices.DeleteFunc(slices.Clone(t.Rows), func(r Row) bool { return r.Selection == "" })
	ways := lists.GroupBy(rows, func(r Row) string { return r.Selection })
	return lists.Map(ways, func(same []Row) string {
		subject := "The best weights"
		if len(ways) > 1 {
			subject += " of " + strings.Join(slices.Compact(lists.Map(same, func(r Row) string { return r.label })), ", ")
		}
		return subject + " were selected by " + same[0].Selection + "."
	})
}

// ListWarnings returns a line for each reason to exclude runs, for each note, and for what is superseded.
func (t *Table) ListWarnings() (lines []string) {
	listRuns := func(all []ExcludedRun) []string { return lists.Map(all, func(e ExcludedRun) string { return e.Run }) }
	for _, same := range lists.GroupBy(t.Excluded, func(e ExcludedRun) string { return e.State + e.Reason }) {
		names := plain.JoinTruncated(listRuns(same), maxNames)
		lines = append(lines, strings.TrimSuffix(fmt.Sprintf("Excluded %s (%s): %s", names, same[0].State, same[0].Reason), ": "))
	}
	for _, note := range t.Notes {
		lines = append(lines, "Note on "+plain.JoinTruncated(note.Runs, maxNames)+": "+note.Text)
	}
	for _, same := range lists.GroupBy(t.Superseded, func(e ExcludedRun) string { return e.Reason }) {
		lines = append(lines, "Superseded: "+strings.Join(listRuns(same), ", ")+": "+same[0].Reason)
	}
	return lines
}

var seedLabel = regexp.MustCompile(`(^|_)seed\d+`)

// labelRun returns the run's --name or else its directory. A grid's run has the labels of its grid's current plan,
// without the seed and the ID.
func labelRun(r *stored.Run) string {
	name := r.Spec.Name
	cell := result.ParseGridRun(name)
	if cell.Grid == "" {
		return cmp.Or(name, filepath.Base(r.Name))
	}
	if plan := r.Results.Plan; plan != nil {
		if i := slices.IndexFunc(plan.Runs, func(planned string) bool { return strings.HasSuffix(planned, cell.ID) }); i >= 0 {
			name = plan.Runs[i]
		}
	}

	labels := strings.TrimSuffix(strings.TrimPrefix(name, cell.Grid+"--"), cell.ID)
	labels = strings.Trim(seedLabel.ReplaceAllString(labels, ""), "_-")
	return strings.TrimSuffix(cell.Grid+"--"+labels, "--")
}

// labelRuns names the runs of a row.
func labelRuns(runs []*stored.Run) string {
	const maxLabels = 3
	distinct := lists.Map(lists.GroupBy(runs, labelRun), func(same []*stored.Run) string { return labelRun(same[0]) })
	if len(distinct) > maxLabels {
		return plain.JoinTruncated(distinct, 1)
	}
	return strings.Join(distinct, ", ")
}
