package experiment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/result"
	"mp/run/stored"
)

// measurement is a run's accuracy under one set of conditions.
type measurement struct {
	stored.WorstCase                // without attacks if the figure is that of validation or mp evaluate
	record           *result.Record // the newest that contributes; nil for validation
	run              *stored.Run
	result           RunResult
}

func (m measurement) isOnValidationSplit() bool {
	if len(m.Attacks) > 0 {
		return m.Attacks[0].Settings.Get("split") == "val"
	}
	return m.record == nil || m.record.Evaluation.Split == "val"
}

// measure returns the wanted worst cases of a finished run, and adds their notes.
func (b *builder) measure(r *stored.Run) []measurement {
	if !r.IsDone() {
		return nil
	}
	filter := stored.Filter{Weights: b.Weights, Attacks: b.Attacks, Outputs: b.Outputs, HasAllUnions: slices.Contains(b.Columns, byEps)}
	all, notes := r.Results.ListWorstCases(filter)
	b.addNotes(r, notes...)

	return lists.Map(all, func(w stored.WorstCase) measurement {
		m := newMeasurement(r, w)
		m.record = findNewestRecord(w)
		m.result.Clean = &w.Clean
		m.result.Robust = &w.Robust
		return m
	})
}

// measureUnattacked returns the logged validation accuracy.
func (b *builder) measureUnattacked(r *stored.Run) (measurement, bool) {
	weights := cmp.Or(b.Weights, checkpoint.WeightsBest)
	v, ok := r.FindValidation(weights)
	images := r.LabelValidation(stored.DescribeImages(v.Images, "val"))
	m := newMeasurement(r, stored.WorstCase{Conditions: stored.Values{stored.WeightsKey: weights, stored.ImagesKey: images}})
	if r.Options["ema"] != "0" {
		m.Conditions[stored.EMAKey] = "true"
	}
	m.result.Clean = m.result.Validation
	return m, ok
}

func newMeasurement(r *stored.Run, w stored.WorstCase) measurement {
	m := measurement{WorstCase: w, run: r, result: RunResult{Run: r.Name, Seed: r.Spec.Seed, Parents: r.Parents()}}
	weights := w.Conditions[stored.WeightsKey]
	if v, ok := r.FindValidation(weights); ok {
		m.result.Epoch = v.Epoch
		if !r.Spec.IsUnsupervised() {
			m.result.Validation = &v.Top1
		}
	}
	if saved, ok := r.Results.Checkpoint(weights); ok {
		m.result.Epoch = saved.Meta.Epoch
	}
	return m
}

// describer formats the conditions of a table's measurements, with enough detail to distinguish them.
type describer struct {
	showsImagesHash bool
	conditions      []string            // the other conditions that differ
	settings        map[string][]string // those that differ, by name and by nameAndThreat
}

func nameAndThreat(a stored.Attack) string {
	return a.Algorithm() + " " + a.Conditions[stored.ThreatKey]
}

func newDescriber(all []measurement) describer {
	var conditions []stored.Values
	var attacks []stored.Attack
	for _, m := range all {
		if m.Conditions[stored.ImagesHash] != "" {
			conditions = append(conditions, m.Conditions)
			attacks = append(attacks, m.Attacks...)
		}
	}

	d := describer{showsImagesHash: !stored.IsDetermined(conditions, stored.ImagesHash, []string{stored.ImagesKey}), settings: map[string][]string{}}
	d.conditions = stored.ListConditionsToName(attacks)
	evaluated := slices.DeleteFunc(conditions, func(c stored.Values) bool { return c[settingsKey] == "" })
	if !stored.IsDetermined(evaluated, settingsKey, nil) {
		d.conditions = append(d.conditions, settingsKey)
	}
	for _, same := range lists.GroupBy(attacks, nameAndThreat) {
		d.settings[nameAndThreat(same[0])] = stored.ListDifferences(lists.Map(same, func(a stored.Attack) stored.Values { return a.Search })...)
	}

	// Only the step size follows from eps. Any other difference must not pass for an effect of the threat model.
	for _, same := range lists.GroupBy(attacks, func(a stored.Attack) string { return a.Algorithm() }) {
		d.settings[same[0].Algorithm()] = stored.ListDifferences(lists.Map(same, func(a stored.Attack) stored.Values { return a.Search.Without("step_size") })...)
	}
	return d
}

func (d describer) describe(m measurement) Conditions {
	c := Conditions{
		Images: m.Conditions[stored.ImagesKey], Weights: m.Conditions[stored.WeightsKey], Threat: m.Conditions[stored.ThreatKey],
		Attacks: d.describeAttacks(m.WorstCase), Evaluation: m.Conditions.Describe(d.conditions),
	}
	if d.showsImagesHash && m.Conditions[stored.ImagesHash] != "" {
		c.Images += " (" + m.Conditions.Format(stored.ImagesHash) + ")"
	}
	if m.Conditions[stored.EMAKey] != "" {
		c.Weights += " (EMA)"
	}
	return c
}

func (d describer) describeAttacks(m stored.WorstCase) string {
	if m.IsUnion() {
		return d.describeAttacksByBall(m.Threats)
	}
	return strings.Join(lists.Map(lists.GroupBy(m.Attacks, stored.Attack.Key), d.describeAttack), ", ")
}

// describeAttacksByBall names the balls only if their attacks differ.
func (d describer) describeAttacksByBall(all []stored.WorstCase) string {
	if len(lists.GroupBy(all, d.describeAttacks)) == 1 {
		return d.describeAttacks(all[0])
	}
	return strings.Join(lists.Map(all, func(m stored.WorstCase) string { return m.DescribeBall() + ": " + d.describeAttacks(m) }), "; ")
}

// describeAttack describes one algorithm, which ran once with each of several random seeds.
func (d describer) describeAttack(repeated []stored.Attack) string {
	a := repeated[0]
	text := a.Describe(slices.Concat(d.settings[a.Algorithm()], d.settings[nameAndThreat(a)])...)
	if len(repeated) > 1 {
		text += fmt.Sprintf(" with %d seeds", len(repeated))
	}
	return text
}
