package report

import (
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/run/result"
	"mp/run/stored"
)

// addTabulatedWorstCases adds the figures of `mp runs table`, except those of a single attack.
func (r *Run) addTabulatedWorstCases(tabulated []stored.WorstCase) {
	for _, w := range tabulated {
		if slices.ContainsFunc(w.Attacks, func(a stored.Attack) bool { return r.findAttack(a.RepetitionKey()) < 0 }) {
			continue
		}

		row := r.newTabulatedRow(w)
		if len(row.combined) > 1 {
			r.worstCases = append(r.worstCases, row)
		}
	}
}

// newTabulatedRow returns the row of a worst case or a union, whose attacks must be in r.attacks.
func (r *Run) newTabulatedRow(w stored.WorstCase) shownAttack {
	combined := lists.Map(w.Attacks, func(a stored.Attack) shownAttack { return r.attacks[r.findAttack(a.RepetitionKey())] })
	row := newWorstCaseRow(combined, w.Robust)
	row.Clean1 = w.Clean

	row.threats = lists.Map(w.Threats, r.newTabulatedRow)
	if row.isUnion() {
		row.Norm = "union"
	}
	return row
}

func (a shownAttack) isUnion() bool { return len(a.threats) > 0 }

// formatUnionEps returns text such as "8/255 (linf), 0.5 (l2)".
func (a shownAttack) formatUnionEps() string {
	radii := lists.Map(a.threats, func(t shownAttack) string { return result.FormatEps(t.Eps) + " (" + t.Norm + ")" })
	return strings.Join(radii, ", ")
}

func (a shownAttack) robustAccuracy() accuracy { return newAccuracy(a.RobustAccuracy(), a.Images) }

func (a shownAttack) cleanAccuracy() accuracy { return newAccuracy(a.Clean1, a.Images) }

// newWorstCaseRow returns a row with top-1 accuracies, and with the warnings of its attacks.
func newWorstCaseRow(combined []shownAttack, top1 float64) shownAttack {
	// The order of the commands must not affect comparisons.
	slices.SortStableFunc(combined, func(x, y shownAttack) int { return strings.Compare(x.Algorithm(), y.Algorithm()) })

	first := combined[0]
	row := shownAttack{combined: combined, dataset: first.dataset, conditions: first.conditions}
	row.Settings = findCommonSettings(combined)
	row.AttackRow = result.AttackRow{
		Norm: first.Norm, Unit: first.Unit, Eps: first.Eps,
		Images: first.Images, Top1: top1, Robust: &top1, Checkpoint: first.Checkpoint, Clean1: first.Clean1,
	}
	for _, attack := range combined {
		row.Warnings = append(row.Warnings, attack.Warnings...)
	}

	names := slices.Compact(row.listCombinedAttacks())
	row.AttackRow.Attack = strings.Join(names, " + ")
	if len(names) == 1 {
		row.AttackRow.Attack += ", worst case"
	}
	if len(names) < len(combined) {
		row.variant = quantity.Count(len(combined), "attack")
	}
	return row
}

func (a shownAttack) listCombinedAttacks() []string {
	return lists.Map(a.combined, shownAttack.Algorithm)
}
