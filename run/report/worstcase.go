package report

import (
	"fmt"
	"slices"
	"strings"

	"mp/run/result"
)

// worstCaseRows returns the run's worst cases as rows with top-1 accuracies, and with the warnings of their attacks.
func (r *Run) worstCaseRows() (rows []attackRow) {
	for _, file := range r.attacks {
		for _, w := range file.WorstCases {
			if combined := file.findCombinedRows(w); len(combined) > 0 {
				rows = append(rows, newWorstCaseRow(w, combined))
			}
		}
	}
	return rows
}

// findCombinedRows returns the rows of w's attacks, sorted so that their order in the command does not affect comparisons.
func (a attackResult) findCombinedRows(w result.WorstCase) (rows []attackRow) {
	for _, row := range a.Rows {
		sameThreatModel := row.Norm == w.Norm && row.Unit == w.Unit && row.Eps == w.Eps
		if sameThreatModel && row.Checkpoint == w.Checkpoint && slices.Contains(w.Attacks, row.Attack) {
			rows = append(rows, row)
		}
	}
	slices.SortStableFunc(rows, func(x, y attackRow) int { return strings.Compare(x.Attack, y.Attack) })
	return rows
}

func newWorstCaseRow(w result.WorstCase, combined []attackRow) attackRow {
	row := attackRow{Settings: combined[0].Settings, combined: combined}
	row.AttackRow = result.AttackRow{
		Attack: strings.Join(slices.Sorted(slices.Values(w.Attacks)), " + "), Norm: w.Norm, Unit: w.Unit, Eps: w.Eps,
		Images: w.Images, Top1: w.Top1, Checkpoint: w.Checkpoint, Clean1: combined[0].Clean1,
	}
	for _, attack := range combined {
		row.Warnings = append(row.Warnings, attack.Warnings...)
	}
	return row
}

// addWorstCaseTable adds a table of the run's worst cases, if it has any.
func (b *builder) addWorstCaseTable(r *Run) {
	t := Table{Caption: "Worst case per image" + b.ofRun(r) + ", in %. An image counts as robust only if it is classified " +
		"correctly before and after each attack.",
		Columns: []Column{{"attacks", false}, {"norm", false}, {"eps", true}, {"images", true}, {"clean top-1", true},
			{"robust top-1", true}, {"standard error", true}}}
	for _, row := range r.worstCaseRows() {
		t.Rows = append(t.Rows, []string{markUnreliable(row.title(), row.Warnings), row.Norm, row.formatEps(), fmt.Sprint(row.Images),
			result.FormatFloat(row.Clean1, 1), result.FormatFloat(row.Top1, 1), result.FormatFloat(result.StandardError(row.Top1, row.Images), 1)})
	}
	if len(t.Rows) > 0 {
		b.add(t)
	}
}
