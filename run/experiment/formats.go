package experiment

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/internal/table"
)

// Formats returns the names that Encode accepts.
func Formats() []string { return []string{"text", "csv", "markdown", "latex", "json"} }

// CheckFormat returns an error unless format is one of Formats.
func CheckFormat(format string) error {
	if !slices.Contains(Formats(), format) {
		return badinput.New(fmt.Sprintf("--format %q: must be one of %s", format, strings.Join(Formats(), ", ")))
	}
	return nil
}

// Encode returns the table in one of Formats.
func (t *Table) Encode(format string) (string, error) {
	switch format {
	case "text":
		return t.Layout().Text(), nil
	case "markdown":
		return t.Layout().Markdown(), nil
	case "latex":
		return t.Layout().LaTeX(), nil
	case "csv":
		return string(table.CSV(t.listCSVRows())), nil
	case "json":
		text, err := json.MarshalIndent(t, "", "  ")
		return string(text) + "\n", err
	}
	return "", CheckFormat(format)
}

func conditionNames() []string {
	return []string{"images", "weights", "threat", "attacks", "evaluation"}
}

// list returns the conditions in the order of conditionNames.
func (c Conditions) list() []string {
	return []string{c.Images, c.Weights, c.Threat, c.Attacks, c.Evaluation}
}

// Layout returns the table for people to read. Conditions that all figures share go below it.
func (t *Table) Layout() table.Layout {
	l := table.Layout{Rows: make([][]string, len(t.Rows)+1)}
	addColumn := func(title string, isNumeric bool, cell func(Row) string) {
		l.Rows[0], l.Numeric = append(l.Rows[0], title), append(l.Numeric, isNumeric)
		for i, row := range t.Rows {
			l.Rows[i+1] = append(l.Rows[i+1], cmp.Or(cell(row), "-"))
		}
	}
	for _, name := range t.Options {
		addColumn(name, false, func(r Row) string { return r.Options[name] })
	}
	caption := "Top-1 accuracy in %, mean ± standard deviation over n seeds"
	for i, name := range conditionNames() {
		cell := func(r Row) string { return r.list()[i] }
		applicable := slices.DeleteFunc(slices.Clone(t.Rows), func(r Row) bool { return r.Robust == nil && cell(r) == "" })
		if distinct := slices.Compact(collect(applicable, cell)); len(distinct) > 1 {
			addColumn(name, false, cell)
		} else if len(distinct) == 1 && distinct[0] != "" {
			caption += "; " + name + ": " + distinct[0]
		}
	}
	addColumn("clean", true, func(r Row) string { return r.Clean.format() })
	addColumn("robust", true, func(r Row) string { return r.Robust.format() })
	addColumn("n", true, func(r Row) string { return strconv.Itoa(r.Count) })
	if slices.ContainsFunc(t.Rows, func(r Row) bool { return len(r.Excluded) > 0 }) {
		addColumn("excluded", false, func(r Row) string { return countStates(r.Excluded) })
	}
	l.Notes = []string{caption + "."}
	if len(t.Implied) > 0 {
		l.Notes = append(l.Notes, "Options that follow from these columns: "+strings.Join(t.Implied, ", ")+". CSV and JSON have their values.")
	}
	l.Notes = append(l.Notes, t.ListWarnings()...)
	return l
}

// ListWarnings returns a line for each reason to exclude runs, and for each note.
func (t *Table) ListWarnings() (lines []string) {
	const maxNames = 4
	for _, same := range groupBy(t.Excluded, func(e ExcludedRun) string { return e.State + e.Reason }) {
		names := plain.JoinTruncated(collect(same, func(e ExcludedRun) string { return e.Run }), maxNames)
		lines = append(lines, strings.TrimSuffix(fmt.Sprintf("Excluded %s (%s): %s", names, same[0].State, same[0].Reason), ": "))
	}
	for _, note := range t.Notes {
		lines = append(lines, "Note on "+plain.JoinTruncated(note.Runs, maxNames)+": "+note.Text)
	}
	return lines
}

// countStates returns text such as "1 failed, 2 running".
func countStates(runs []ExcludedRun) string {
	byState := groupBy(runs, func(e ExcludedRun) string { return e.State })
	return strings.Join(collect(byState, func(same []ExcludedRun) string { return fmt.Sprintf("%d %s", len(same), same[0].State) }), ", ")
}

func (s *Statistic) format() string {
	switch {
	case s == nil:
		return ""
	case s.Std == nil:
		return fmt.Sprintf("%.2f", s.Mean)
	}
	return fmt.Sprintf("%.2f ± %.2f", s.Mean, *s.Std)
}

// listCells returns the unrounded mean and standard deviation.
func (s *Statistic) listCells() []string {
	cells := make([]string, 2)
	if s != nil {
		cells[0] = strconv.FormatFloat(s.Mean, 'f', -1, 64)
	}
	if s != nil && s.Std != nil {
		cells[1] = strconv.FormatFloat(*s.Std, 'f', -1, 64)
	}
	return cells
}

func (t *Table) listCSVRows() [][]string {
	options := slices.Concat(t.Options, t.Implied)
	figures := strings.Fields("clean_mean clean_std robust_mean robust_std validation_mean validation_std count seeds excluded")
	rows := [][]string{slices.Concat(options, conditionNames(), figures)}
	for _, r := range t.Rows {
		seeds := collect(r.Runs, func(r RunResult) string { return strconv.FormatUint(r.Seed, 10) })
		rows = append(rows, slices.Concat(collect(options, values(r.Options).format), r.list(),
			r.Clean.listCells(), r.Robust.listCells(), r.Validation.listCells(),
			[]string{strconv.Itoa(r.Count), strings.Join(seeds, " "), countStates(r.Excluded)}))
	}
	return rows
}
