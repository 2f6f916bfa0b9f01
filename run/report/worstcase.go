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
		if slices.ContainsFunc(w.Attacks, func(key string) bool { return r.findAttack(key) < 0 }) {
			continue
		}

		row := r.newTabulatedRow(w)
		if len(row.combined) > 1 || row.robustAccuracy() != row.combined[0].robustAccuracy() {
			r.worstCases = append(r.worstCases, row)
		}
	}
}

// newTabulatedRow returns the row of a worst case or a union, whose attacks must be in r.attacks.
func (r *Run) newTabulatedRow(w experiment.WorstCase) attackRow {
	var combined []attackRow
	for _, key := range w.Attacks {
		combined = append(combined, r.attacks[r.findAttack(key)])
	}
	row := newWorstCaseRow(combined, w.Robust)
	row.Clean1 = w.Clean

	for _, threat := range w.Threats {
		row.threats = append(row.threats, r.newTabulatedRow(threat))
	}
	if row.isUnion() {
		row.Norm = "union"
	}
	return row
}

func (a attackRow) isUnion() bool { return len(a.threats) > 0 }

// formatUnionEps returns text such as "8/255 (linf), 0.5 (l2)".
func (a attackRow) formatUnionEps() string {
	var radii []string
	for _, threat := range a.threats {
		radii = append(radii, result.FormatEps(threat.Eps)+" ("+threat.Norm+")")
	}
	return strings.Join(radii, ", ")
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
