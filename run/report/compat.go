package report

import (
	"slices"

	"mp/run/result"
	"mp/run/stored"
)

// impliesNormalizedUnit reports whether a is a row of an earlier version, which recorded no unit, with eps in normalized units.
func (a shownAttack) impliesNormalizedUnit() bool { return a.Unit == "" && a.Algorithm() == "course" }

// addStatedWorstCases adds the worst cases of an output that no table can use, as one without results per image.
func (r *Run) addStatedWorstCases(stated []result.WorstCase, rows []shownAttack, tabulated []stored.WorstCase) {
	for _, w := range stated {
		var combined []shownAttack
		for _, row := range rows {
			sameThreatModel := row.Norm == w.Norm && row.Unit == w.Unit && row.Eps == w.Eps
			isIncluded := row.Checkpoint == stripDirectory(w.Checkpoint) && slices.Contains(w.Attacks, row.Algorithm())
			isTabulated := slices.ContainsFunc(tabulated, func(t stored.WorstCase) bool {
				return slices.ContainsFunc(t.Attacks, func(a stored.Attack) bool { return a.RepetitionKey() == row.key })
			})
			if sameThreatModel && isIncluded && !isTabulated {
				combined = append(combined, row)
			}
		}
		if len(combined) > 0 {
			r.worstCases = append(r.worstCases, newWorstCaseRow(combined, w.Top1))
		}
	}
}
