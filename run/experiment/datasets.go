package experiment

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/result"
	"mp/run/stored"
)

// This file makes the rows that have a column per dataset.

const (
	meanTitle   = "mean"
	noThreat    = "none"     // of the results of mp evaluate
	settingsKey = "settings" // the condition that has the other options of mp evaluate
)

// datasetKey identifies the split from which a measurement's images were selected.
func (m measurement) datasetKey() string {
	return m.record.Images.Dataset + " " + m.record.Images.Labels
}

// keyAcrossDatasets is equal for the measurements of one row. It omits the conditions that follow from the dataset.
func (m measurement) keyAcrossDatasets() string {
	attacks := lists.Map(m.Attacks, stored.Attack.Key)
	ball := ""
	if len(attacks) > 0 {
		ball = m.DescribeBall()
	}
	return fmt.Sprint(ball, m.Conditions[stored.WeightsKey], m.Conditions[stored.SmoothingKey], attacks)
}

// listDatasetEntries returns an entry for a run's clean evaluations, and one for each threat model and set of attacks.
func (b *builder) listDatasetEntries(r *stored.Run, attacked []measurement) []entry {
	all := slices.Concat(b.listEvaluations(r), attacked)
	slices.SortStableFunc(all, func(x, y measurement) int { return x.record.Time.Compare(y.record.Time) })

	return lists.Map(lists.GroupBy(all, measurement.keyAcrossDatasets), func(set []measurement) entry {
		e := lists.Map(lists.GroupBy(set, measurement.datasetKey), func(same []measurement) measurement {
			if len(same) > 1 {
				b.addNotes(r, "of several results on "+same[0].record.Images.Dataset+", only the newest counts")
			}
			return same[len(same)-1]
		})
		slices.SortFunc(e, func(x, y measurement) int { return cmp.Compare(x.datasetKey(), y.datasetKey()) })
		return e
	})
}

// listEvaluations returns the results of mp evaluate on unchanged images.
func (b *builder) listEvaluations(r *stored.Run) (all []measurement) {
	for _, record := range r.Results.Current() {
		v := record.Evaluation
		isWanted := record.Weights != "" && cmp.Or(b.Weights, record.Weights) == record.Weights
		isSavedAttack := path.Ext(record.Images.Dataset) == ".safetensors"
		if v == nil || v.Corruptions != nil || v.Smoothing != nil || isSavedAttack || !isWanted {
			continue
		}

		m := newMeasurement(r, stored.WorstCase{Conditions: stored.Values{
			stored.WeightsKey: record.Weights, stored.ThreatKey: noThreat, stored.ImagesHash: record.Images.SHA256,
			stored.ImagesKey: stored.DescribeImages(v.Images, v.Split), settingsKey: v.Conditions,
		}})
		if v.Averaged {
			m.Conditions[stored.EMAKey] = "true"
		}
		m.record = &record
		m.result.Clean = &v.Top1
		b.addNotes(r, v.Warnings...)
		all = append(all, m)
	}
	return all
}

// findNewestRecord returns that of the last attack of a worst case.
func findNewestRecord(w stored.WorstCase) *result.Record {
	return slices.MaxFunc(w.Attacks, func(x, y stored.Attack) int { return x.Record.Time.Compare(y.Record.Time) }).Record
}

// dataset is a column.
type dataset struct {
	title string
	describer
}

// nameDatasets sets b.datasets and the table's columns.
func (b *builder) nameDatasets() {
	measured := slices.DeleteFunc(slices.Clone(b.measured), func(m measurement) bool { return m.record == nil })
	sets := lists.GroupBy(measured, measurement.datasetKey)
	name := func(same []measurement) string { return cmp.Or(same[0].record.Images.Dataset, "unnamed") }

	b.datasets = map[string]dataset{}
	for _, namesakes := range lists.GroupBy(sets, name) {
		for _, same := range namesakes {
			d := dataset{title: name(same), describer: newDescriber(same)}
			isReserved := slices.Contains([]string{meanTitle, "clean", "robust", "n"}, d.title)
			if len(namesakes) > 1 || isReserved {
				d.title += fmt.Sprintf(" (%.6s)", same[0].record.Images.Labels)
			}
			b.datasets[same[0].datasetKey()] = d
			b.table.Columns = append(b.table.Columns, d.title)
		}
	}
	slices.SortFunc(b.table.Columns, stored.CompareWords)
	if len(sets) > 0 {
		b.table.Columns = append(b.table.Columns, meanTitle)
	}
}

// computeDatasetResult returns an entry's accuracy on each dataset, which is the robust one if it was attacked.
func (b *builder) computeDatasetResult(e entry) RunResult {
	figures := e[0].result
	figures.Columns = map[string]*float64{}
	var clean, mean float64
	for _, m := range e {
		accuracy := cmp.Or(m.result.Robust, m.result.Clean)
		figures.Columns[b.datasets[m.datasetKey()].title] = accuracy
		clean += *m.result.Clean
		mean += *accuracy
	}
	figures.Clean = new(clean / float64(len(e)))
	figures.Robust = nil
	figures.Columns[meanTitle] = new(mean / float64(len(e)))

	if len(e) < len(b.datasets) {
		b.addNotes(e.run(), "a row lacks some datasets, so its means are over fewer than those of a complete row")
	}
	return figures
}

// describeDatasets names the datasets only for the conditions in which they differ.
func (b *builder) describeDatasets(e entry) Conditions {
	join := func(field func(Conditions) string) string {
		describe := func(m measurement) string { return field(b.datasets[m.datasetKey()].describe(m)) }
		sets := lists.GroupBy(e, describe)
		if len(sets) == 1 {
			return describe(e[0])
		}
		return strings.Join(lists.Map(sets, func(same []measurement) string {
			titles := lists.Map(same, func(m measurement) string { return b.datasets[m.datasetKey()].title })
			return strings.Join(titles, ", ") + ": " + cmp.Or(describe(same[0]), "-")
		}), "; ")
	}
	return Conditions{
		Images:     join(func(c Conditions) string { return c.Images }),
		Weights:    join(func(c Conditions) string { return c.Weights }),
		Threat:     join(func(c Conditions) string { return c.Threat }),
		Attacks:    join(func(c Conditions) string { return c.Attacks }),
		Evaluation: join(func(c Conditions) string { return c.Evaluation }),
	}
}
