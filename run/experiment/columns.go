package experiment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The values of Config.Columns.
const (
	byAttack = "attack"
	byEps    = "eps"
)

// ColumnChoices returns the values that Config.Columns accepts.
func ColumnChoices() []string { return []string{byAttack, byEps} }

// entry is a run's part of a row: one measurement, or with a column per eps, one for each.
type entry []measurement

func (e entry) run() *Run { return e[0].run }

// key is equal for entries that may be averaged, so that all figures of a row are of the same seeds.
func (e entry) key() string { return strings.Join(collect(e, measurement.key), "\n") }

// splitThreat divides a threat model into the norm with eps, and the rest, such as "at 32 px".
func splitThreat(threat string) (ball, rest string) {
	ball, _, _ = strings.Cut(threat, " at ")
	return ball, strings.TrimSpace(threat[len(ball):])
}

// listEntries returns a finished run's worst cases.
func (b *builder) listEntries(r *Run) []entry {
	all := b.measure(r)
	slices.SortFunc(all, func(a, b measurement) int { return cmp.Compare(a.key(), b.key()) })
	if !slices.Contains(b.Columns, byEps) {
		return collect(all, func(m measurement) entry { return entry{m} })
	}

	repetitions := map[string]int{} // a randomized model has a measurement for each attack
	sets := groupBy(all, func(m measurement) string {
		repetitions[m.conditions.key()]++
		_, rest := splitThreat(m.conditions[threatKey])
		return fmt.Sprint(m.conditions.without(threatKey).key(), rest, repetitions[m.conditions.key()])
	})
	return collect(sets, func(set []measurement) entry { return set })
}

// column is a robust accuracy that Config.Columns asks for.
type column struct {
	ball   string // the norm and eps; empty without a column per eps
	attack string // empty for the worst case
}

func (c column) title() string { return strings.TrimSpace(c.attack + " " + c.ball) }

func compareColumns(a, b column) int {
	byBall := slices.CompareFunc(strings.Fields(a.ball), strings.Fields(b.ball), compareValues)
	isSeparator := func(r rune) bool { return strings.ContainsRune(" (),", r) }
	return cmp.Or(byBall, slices.CompareFunc(strings.FieldsFunc(a.attack, isSeparator), strings.FieldsFunc(b.attack, isSeparator), compareValues))
}

// computeResult returns the figures of an entry, and adds their columns to b.columns.
func (b *builder) computeResult(e entry, d describer) RunResult {
	figures := e[0].result
	figures.Parents = e.run().Parents()
	if len(b.Columns) == 0 || figures.Robust == nil {
		return figures
	}

	figures.Columns = map[string]*float64{}
	add := func(c column, accuracy float64) {
		figures.Columns[c.title()] = &accuracy
		if !slices.Contains(b.columns, c) {
			b.columns = append(b.columns, c)
		}
	}
	for _, m := range e {
		ball := ""
		if slices.Contains(b.Columns, byEps) {
			ball, _ = splitThreat(m.conditions[threatKey])
			add(column{ball: ball}, *m.result.Robust)
			figures.Robust = nil // threat models have no common worst case
		}
		if !slices.Contains(b.Columns, byAttack) {
			continue
		}
		for _, repeated := range groupBy(m.attacks, Attack.key) {
			add(column{ball: ball, attack: d.describeAttack(repeated)}, computeWorstCase(repeated))
		}
	}
	return figures
}

// describeEntry omits what the titles of the columns per eps show.
func (b *builder) describeEntry(e entry, d describer) Conditions {
	c := d.describe(e[0])
	if !slices.Contains(b.Columns, byEps) {
		return c
	}

	_, c.Threat = splitThreat(c.Threat)
	all := collect(e, d.describe)
	if slices.ContainsFunc(all, func(other Conditions) bool { return other.Attacks != c.Attacks }) {
		c.Attacks = strings.Join(collect(all, func(other Conditions) string {
			ball, _ := splitThreat(other.Threat)
			return ball + ": " + other.Attacks
		}), "; ")
	}
	return c
}
