package stored

import (
	"maps"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/result"
)

func (w WorstCase) IsUnion() bool { return len(w.Threats) > 0 }

// DescribeBall returns text such as "linf 8/255" or "union of linf 8/255, l2 0.5". w must have attacks.
func (w WorstCase) DescribeBall() string {
	if w.IsUnion() {
		return "union of " + strings.Join(lists.Map(w.Threats, WorstCase.DescribeBall), ", ")
	}
	return w.Attacks[0].ball
}

// KeyWithoutBall is equal for worst cases that differ only in their norm, eps and attacks.
func (w WorstCase) KeyWithoutBall() string {
	return w.Conditions.Without(ThreatKey).Key() + w.Attacks[0].DescribeThreatWithoutBall()
}

// listUnions combines a run's worst cases of single threat models. It adds rows only for the unions that a command
// has requested, because scripts read the rows of other attacks in several norms.
func (r Results) listUnions(f Filter, singles []WorstCase) (unions []WorstCase) {
	requested := r.listRequestedUnions(f)
	singles = slices.DeleteFunc(slices.Clone(singles), func(w WorstCase) bool { return w.Attacks[0].IsRandom })
	// Descending names give the customary order: linf, l2, l1.
	slices.SortStableFunc(singles, func(x, y WorstCase) int { return strings.Compare(y.Attacks[0].Norm, x.Attacks[0].Norm) })

	for _, alike := range lists.GroupBy(singles, WorstCase.KeyWithoutBall) {
		for _, balls := range requested {
			threats := slices.DeleteFunc(slices.Clone(alike), func(w WorstCase) bool { return !slices.Contains(balls, w.DescribeBall()) })
			if len(threats) > 1 && len(threats) == len(balls) {
				unions = append(unions, newUnion(threats))
			}
		}

		norms := len(lists.GroupBy(alike, func(w WorstCase) string { return w.Attacks[0].Norm }))
		hasOneUnion := norms > 1 && norms == len(alike)
		if hasOneUnion && f.HasAllUnions {
			unions = append(unions, newUnion(alike))
		}
	}
	return lists.Map(lists.GroupBy(unions, WorstCase.Key), func(same []WorstCase) WorstCase { return same[0] })
}

// listRequestedUnions returns the balls of each command that has attacked the run's current weights in several norms.
func (r Results) listRequestedUnions(f Filter) (unions [][]string) {
	for _, a := range slices.Concat(f.Outputs, r.attacks) {
		for _, union := range a.Record.Unions {
			balls := lists.Map(union.Threats, func(w result.WorstCase) string { return describeBall(w.Norm, w.Eps) })
			isListed := slices.ContainsFunc(unions, func(other []string) bool { return slices.Equal(other, balls) })
			if !isListed && r.HasWeightsOf(a) {
				unions = append(unions, balls)
			}
		}
	}
	return unions
}

// newUnion combines worst cases of one run that have the same KeyWithoutBall.
func newUnion(threats []WorstCase) WorstCase {
	first := threats[0]
	attacks := slices.Concat(lists.Map(threats, func(w WorstCase) []Attack { return w.Attacks })...)

	w := combineAttacks(attacks)
	w.Threats = threats
	w.Conditions = maps.Clone(first.Conditions)
	w.Conditions[ThreatKey] = w.DescribeBall() + strings.TrimPrefix(first.Conditions[ThreatKey], first.DescribeBall())
	return w
}
