package report

import (
	"fmt"
	"slices"
	"strings"

	"mp/run/experiment"
	"mp/run/result"
)

// addTabulatedWorstCases adds the figures of `mp runs table`, unless they only repeat that of one attack.
func (r *Run) addTabulatedWorstCases(tabulated []experiment.WorstCase) {
	for _, w := range tabulated {
		var combined []attackRow
		for _, key := range w.Attacks {
			if i := r.findAttack(key); i >= 0 {
				combined = append(combined, r.attacks[i])
			}
		}
		if len(combined) < len(w.Attacks) {
			continue
		}

		row := newWorstCaseRow(combined, w.Robust)
		row.Clean1 = w.Clean
		if len(combined) > 1 || row.robustAccuracy() != combined[0].robustAccuracy() {
			r.worstCases = append(r.worstCases, row)
		}
	}
}

func (a attackRow) robustAccuracy() accuracy { return newAccuracy(a.Top1, a.Images) }

func (a attackRow) cleanAccuracy() accuracy { return newAccuracy(a.Clean1, a.Images) }

// newWorstCaseRow returns a row with top-1 accuracies, and with the warnings of its attacks.
func newWorstCaseRow(combined []attackRow, top1 float64) attackRow {
	// The order of the commands must not affect comparisons.
	slices.SortStableFunc(combined, func(x, y attackRow) int { return strings.Compare(x.Attack, y.Attack) })

	first := combined[0]
	row := attackRow{Settings: findCommonSettings(combined), combined: combined, dataset: first.dataset}
	row.AttackRow = result.AttackRow{
		Norm: first.Norm, Unit: first.Unit, Eps: first.Eps,
		Images: first.Images, Top1: top1, Checkpoint: first.Checkpoint, Clean1: first.Clean1,
	}
	for _, attack := range combined {
		row.Warnings = append(row.Warnings, attack.Warnings...)
	}

	names := slices.Compact(row.listCombinedAttacks())
	row.Attack = strings.Join(names, " + ")
	if len(names) == 1 {
		row.Attack += ", worst case"
	}
	if len(names) < len(combined) {
		row.variant = formatCount(len(combined), "attack")
	}
	return row
}

func (a attackRow) listCombinedAttacks() (names []string) {
	for _, attack := range a.combined {
		names = append(names, attack.Attack)
	}
	return names
}

// addWorstCaseTable adds a table of the run's worst cases, if it has any.
func (b *builder) addWorstCaseTable(r *Run) {
	t := Table{Caption: "Worst case per image" + b.ofRun(r) + ", in %. An image counts as robust only if it is classified " +
		"correctly before and after each attack.",
		Columns: []Column{{"attacks", false}, {"norm", false}, {"eps", true}, {"images", true}, {"clean top-1", true},
			{"robust top-1", true}, {"95 % interval", true}}}
	for _, row := range r.worstCases {
		t.Rows = append(t.Rows, []string{markUnreliable(row.title(), row.Warnings), row.Norm, row.formatEps(), fmt.Sprint(row.Images),
			result.FormatFloat(row.Clean1, 1), result.FormatFloat(row.Top1, 1), row.robustAccuracy().formatInterval()})
	}
	if len(t.Rows) > 0 {
		b.add(t)
	}
}
