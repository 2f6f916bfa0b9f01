package experiment

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/badinput"
	"mp/internal/lists"
	"mp/internal/table"
	"mp/run/stored"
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
		return t.layOut(false).Markdown(), nil
	case "latex":
		return t.layOutForPaper().LaTeX(), nil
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

// countStates returns text such as "1 failed, 2 running".
func countStates(runs []ExcludedRun) string {
	byState := lists.GroupBy(runs, func(e ExcludedRun) string { return e.State })
	return strings.Join(lists.Map(byState, func(same []ExcludedRun) string { return fmt.Sprintf("%d %s", len(same), same[0].State) }), ", ")
}

// formatEpochs returns the epoch of each seed's weights.
func (r Row) formatEpochs() string {
	return strings.Join(lists.Map(r.Runs, func(r RunResult) string { return strconv.Itoa(r.Epoch) }), " ")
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
	figures := strings.Fields("clean_mean clean_std robust_mean robust_std validation_mean validation_std count seeds excluded selection")
	for _, title := range t.Columns {
		figures = append(figures, title+"_mean", title+"_std")
	}

	if t.showsEpochs {
		figures = append(figures, byEpoch)
	}

	rows := [][]string{slices.Concat(options, conditionNames(), figures)}
	for _, r := range t.Rows {
		seeds := lists.Map(r.Runs, func(r RunResult) string { return strconv.FormatUint(r.Seed, 10) })
		columns := lists.Map(t.Columns, func(title string) []string { return r.Columns[title].listCells() })
		if t.showsEpochs {
			columns = append(columns, []string{r.formatEpochs()})
		}
		rows = append(rows, slices.Concat(lists.Map(options, stored.Values(r.Options).Format), r.list(),
			r.Clean.listCells(), r.Robust.listCells(), r.Validation.listCells(),
			[]string{strconv.Itoa(r.Count), strings.Join(seeds, " "), countStates(r.Excluded), r.Selection}, slices.Concat(columns...)))
	}
	return rows
}
