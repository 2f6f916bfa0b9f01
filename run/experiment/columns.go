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

// describeThreatWithoutBall returns text such as "eps at 32 px".
func (a Attack) describeThreatWithoutBall() string {
	return "eps" + a.conditions[threatKey][len(a.ball):]
}

// listEntries returns a finished run's worst cases.
func (b *builder) listEntries(r *Run) []entry {
	all := b.measure(r)
	slices.SortFunc(all, func(a, b measurement) int { return compareWords(a.key(), b.key()) })
	if !slices.Contains(b.Columns, byEps) {
		return collect(all, func(m measurement) entry { return entry{m} })
	}

	repetitions := map[string]int{} // a randomized model has a measurement for each attack
	sets := groupBy(all, func(m measurement) string {
		repetitions[m.conditions.key()]++
		return fmt.Sprint(m.keyWithoutBall(), repetitions[m.conditions.key()])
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
	return cmp.Or(compareWords(a.ball, b.ball), compareWords(a.attack, b.attack))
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
			ball = m.describeBall()
			add(column{ball: ball}, *m.result.Robust)
			figures.Robust = nil // the row has several threat models
		}
		if !slices.Contains(b.Columns, byAttack) || m.isUnion() {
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
	if !slices.Contains(b.Columns, byEps) || len(e[0].attacks) == 0 {
		return c
	}

	c.Threat = e[0].attacks[0].describeThreatWithoutBall()
	c.Attacks = d.describeAttacksByBall(slices.DeleteFunc(slices.Clone(e), measurement.isUnion))
	return c
}
