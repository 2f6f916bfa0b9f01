package experiment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/stored"
)

// The values of Config.Columns.
const (
	byAttack  = "attack"
	byEps     = "eps"
	byDataset = "dataset"
	byEpoch   = "epoch" // of the weights
)

// ColumnChoices returns the values that Config.Columns accepts.
func ColumnChoices() []string { return []string{byAttack, byEps, byDataset, byEpoch} }

func (c Config) hasAccuracyColumns() bool {
	return slices.Contains(c.Columns, byAttack) || slices.Contains(c.Columns, byEps)
}

// entry is a run's part of a row: one measurement, or with a column per eps or dataset, one for each.
type entry []measurement

func (e entry) run() *stored.Run { return e[0].run }

// key is equal for entries that may be averaged, so that all figures of a row are of the same seeds.
func (e entry) key() string { return strings.Join(lists.Map(e, measurement.Key), "\n") }

// listEntries returns a finished run's worst cases.
func (b *builder) listEntries(r *stored.Run) []entry {
	all := b.measure(r)
	slices.SortFunc(all, func(a, b measurement) int { return stored.CompareWords(a.Key(), b.Key()) })
	if slices.Contains(b.Columns, byDataset) {
		return b.listDatasetEntries(r, all)
	}
	if !slices.Contains(b.Columns, byEps) {
		return lists.Map(all, func(m measurement) entry { return entry{m} })
	}

	repetitions := map[string]int{} // a randomized model has a measurement for each attack
	sets := lists.GroupBy(all, func(m measurement) string {
		repetitions[m.Conditions.Key()]++
		return fmt.Sprint(m.KeyWithoutBall(), repetitions[m.Conditions.Key()])
	})
	return lists.Map(sets, func(set []measurement) entry { return set })
}

// hasDatasets reports whether an entry gets a column per dataset. A logged validation does not.
func (b *builder) hasDatasets(e entry) bool { return b.datasets != nil && e[0].record != nil }

// column is a robust accuracy that Config.Columns asks for.
type column struct {
	ball   string // the norm and eps; empty without a column per eps
	attack string // empty for the worst case
}

func (c column) title() string { return strings.TrimSpace(c.attack + " " + c.ball) }

func compareColumns(a, b column) int {
	return cmp.Or(stored.CompareWords(a.ball, b.ball), stored.CompareWords(a.attack, b.attack))
}

// computeResult returns the figures of an entry, and adds their columns to b.columns.
func (b *builder) computeResult(e entry, d describer) RunResult {
	if b.hasDatasets(e) {
		return b.computeDatasetResult(e)
	}
	figures := e[0].result
	if !b.hasAccuracyColumns() || figures.Robust == nil {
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
			ball = m.DescribeBall()
			add(column{ball: ball}, *m.result.Robust)
			figures.Robust = nil // the row has several threat models
		}
		if !slices.Contains(b.Columns, byAttack) || m.IsUnion() {
			continue
		}
		for _, repeated := range lists.GroupBy(m.Attacks, stored.Attack.Key) {
			add(column{ball: ball, attack: d.describeAttack(repeated)}, stored.ComputeRobust(repeated))
		}
	}
	return figures
}

// describeEntry omits what the titles of the columns per eps show.
func (b *builder) describeEntry(e entry, d describer) Conditions {
	if b.hasDatasets(e) {
		return b.describeDatasets(e)
	}
	c := d.describe(e[0])
	if !slices.Contains(b.Columns, byEps) || len(e[0].Attacks) == 0 {
		return c
	}

	c.Threat = e[0].Attacks[0].DescribeThreatWithoutBall()
	all := lists.Map(e, func(m measurement) stored.WorstCase { return m.WorstCase })
	c.Attacks = d.describeAttacksByBall(slices.DeleteFunc(all, stored.WorstCase.IsUnion))
	return c
}
