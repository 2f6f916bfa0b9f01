package experiment

import (
	"maps"
	"slices"
	"strings"

	"mp/run/result"
)

func (m measurement) isUnion() bool { return len(m.threats) > 0 }

// describeBall returns text such as "linf 8/255" or "union of linf 8/255, l2 0.5". m must have attacks.
func (m measurement) describeBall() string {
	if m.isUnion() {
		return "union of " + strings.Join(collect(m.threats, measurement.describeBall), ", ")
	}
	return m.attacks[0].ball
}

// keyWithoutBall is equal for measurements that differ only in their norm, eps and attacks.
func (m measurement) keyWithoutBall() string {
	return m.conditions.without(threatKey).key() + m.attacks[0].describeThreatWithoutBall()
}

// measureUnions combines a run's measurements of single threat models. It adds rows only for the unions that a command
// has asked for, because scripts read the rows of other attacks in several norms.
func (b *builder) measureUnions(r *Run, singles []measurement) (unions []measurement) {
	requested := b.listRequestedUnions(r)
	singles = slices.DeleteFunc(slices.Clone(singles), func(m measurement) bool { return m.attacks[0].isRandom })
	// Descending names give the customary order: linf, l2, l1.
	slices.SortStableFunc(singles, func(x, y measurement) int { return strings.Compare(y.attacks[0].norm, x.attacks[0].norm) })

	for _, alike := range groupBy(singles, measurement.keyWithoutBall) {
		for _, balls := range requested {
			threats := slices.DeleteFunc(slices.Clone(alike), func(m measurement) bool { return !slices.Contains(balls, m.describeBall()) })
			if len(threats) > 1 && len(threats) == len(balls) {
				unions = append(unions, newUnion(threats))
			}
		}

		norms := len(groupBy(alike, func(m measurement) string { return m.attacks[0].norm }))
		hasOneUnion := norms > 1 && norms == len(alike)
		if hasOneUnion && slices.Contains(b.Columns, byEps) {
			unions = append(unions, newUnion(alike))
		}
	}
	return collect(groupBy(unions, measurement.key), func(same []measurement) measurement { return same[0] })
}

// listRequestedUnions returns the balls of each command that has attacked the run's current weights in several norms.
func (b *builder) listRequestedUnions(r *Run) (unions [][]string) {
	for _, a := range slices.Concat(b.Outputs, r.attacks) {
		for _, union := range a.record.Unions {
			balls := collect(union.Threats, func(w result.WorstCase) string { return describeBall(w.Norm, w.Eps) })
			isListed := slices.ContainsFunc(unions, func(other []string) bool { return slices.Equal(other, balls) })
			if !isListed && a.isOn(r) {
				unions = append(unions, balls)
			}
		}
	}
	return unions
}

// newUnion combines measurements of one run that have the same keyWithoutBall.
func newUnion(threats []measurement) measurement {
	first := threats[0]
	attacks := slices.Concat(collect(threats, func(m measurement) []Attack { return m.attacks })...)

	m := combineAttacks(first.run, attacks)
	m.threats = threats
	m.conditions = maps.Clone(first.conditions)
	m.conditions[threatKey] = m.describeBall() + strings.TrimPrefix(first.conditions[threatKey], first.describeBall())
	return m
}
