package report

import (
	"slices"

	"mp/run/experiment"
	"mp/run/result"
)

// impliesNormalizedUnit reports whether a is a row of an earlier version, which recorded no unit, with eps in normalized units.
func (a attackRow) impliesNormalizedUnit() bool { return a.Unit == "" && a.Attack == "course" }

// addStatedWorstCases adds the worst cases of an output that no table can use, as one without results per image.
func (r *Run) addStatedWorstCases(stated []result.WorstCase, rows []attackRow, tabulated []experiment.WorstCase) {
	for _, w := range stated {
		var combined []attackRow
		for _, row := range rows {
			sameThreatModel := row.Norm == w.Norm && row.Unit == w.Unit && row.Eps == w.Eps
			isIncluded := row.Checkpoint == stripDirectory(w.Checkpoint) && slices.Contains(w.Attacks, row.Attack)
			isTabulated := slices.ContainsFunc(tabulated, func(t experiment.WorstCase) bool { return slices.Contains(t.Attacks, row.key) })
			if sameThreatModel && isIncluded && !isTabulated {
				combined = append(combined, row)
			}
		}
		if len(combined) > 0 {
			r.worstCases = append(r.worstCases, newWorstCaseRow(combined, w.Top1))
		}
	}
}
