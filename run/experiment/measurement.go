package experiment

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/run/checkpoint"
	"mp/run/result"
)

// measurement is a run's accuracy under one set of conditions.
type measurement struct {
	run        *Run
	conditions values
	attacks    []Attack      // sorted by threat model and key; none if the figure is that of validation
	threats    []measurement // the parts of a union
	result     RunResult
}

// key is equal for measurements that may be averaged.
func (m measurement) key() string {
	if m.isUnion() {
		return fmt.Sprintf("%s %q", m.conditions.key(), collect(m.threats, measurement.key))
	}
	return fmt.Sprintf("%s %q", m.conditions.key(), collect(m.attacks, Attack.key))
}

// measure returns a worst case for each set of conditions under which a finished run was attacked, and then their unions.
func (b *builder) measure(r *Run) []measurement {
	sets := groupBy(b.selectAttacks(r), func(a Attack) string {
		if a.isRandom { // each attack samples its own noise, so the union of their errors would understate the accuracy
			return a.conditions.key() + a.key()
		}
		return a.conditions.key()
	})
	singles := collect(sets, func(attacks []Attack) measurement {
		if attacks[0].isRandom {
			attacks = attacks[len(attacks)-1:]
		}
		slices.SortStableFunc(attacks, func(a, b Attack) int { return cmp.Compare(a.key(), b.key()) })
		return combineAttacks(r, attacks)
	})
	return append(singles, b.measureUnions(r, singles)...)
}

// combineAttacks returns the worst case of attacks, with the conditions of the first.
func combineAttacks(r *Run, attacks []Attack) measurement {
	m := newMeasurement(r, attacks[0].conditions)
	clean := collect(attacks, func(a Attack) result.ImageSet { return a.clean })
	m.attacks = attacks
	m.result.Clean = new(result.PercentInAll(attacks[0].images, clean...))
	m.result.Robust = new(computeWorstCase(attacks))
	return m
}

// computeWorstCase returns the percentage of the images that resist all attacks, which must share images and weights.
func computeWorstCase(attacks []Attack) float64 {
	var sets []result.ImageSet
	for _, a := range attacks {
		sets = append(sets, a.attacked)
		if !a.isRandom {
			sets = append(sets, a.clean)
		}
	}
	return result.PercentInAll(attacks[0].images, sets...)
}

// measureUnattacked returns the logged validation accuracy.
func (b *builder) measureUnattacked(r *Run) (measurement, bool) {
	weights := cmp.Or(b.Weights, checkpoint.WeightsBest)
	v, ok := r.findValidation(weights)
	m := newMeasurement(r, values{weightsKey: weights, imagesKey: describeImages(v.Images, "val")})
	if r.options["ema"] != "0" {
		m.conditions[emaKey] = "true"
	}
	m.result.Clean = m.result.Validation
	return m, ok
}

func newMeasurement(r *Run, conditions values) measurement {
	m := measurement{run: r, conditions: conditions, result: RunResult{Run: r.name, Seed: r.spec.Seed}}
	if v, ok := r.findValidation(conditions[weightsKey]); ok {
		m.result.Validation = &v.Top1
	}
	return m
}

// selectAttacks returns the wanted attacks on the run's current weights. Of an exact repetition it keeps the newer.
func (b *builder) selectAttacks(r *Run) (selected []Attack) {
	outputs := slices.DeleteFunc(slices.Clone(b.Outputs), func(a Attack) bool { return !a.isOn(r) })
	wanted := slices.DeleteFunc(append(outputs, r.attacks...), func(a Attack) bool {
		isOtherWeights := b.Weights != "" && a.conditions[weightsKey] != b.Weights
		return isOtherWeights || len(b.Attacks) > 0 && !slices.Contains(b.Attacks, a.name)
	})
	for _, repeated := range groupBy(wanted, func(a Attack) string { return a.conditions.key() + a.key() + a.seed }) {
		slices.Reverse(repeated)
		i := slices.IndexFunc(repeated, func(a Attack) bool { return a.isOn(r) })
		if i < 0 {
			b.addNotes(r, "a result of "+repeated[0].name+" is not used, because it does not match the run's current checkpoint; repeat the attack")
			continue
		}
		newest := repeated[i]
		selected = append(selected, newest)
		b.addNotes(r, newest.notes...)
	}
	return selected
}

// describer formats the conditions of a table's measurements, with enough detail to distinguish them.
type describer struct {
	showsImagesHash bool
	conditions      []string            // the other conditions that differ
	settings        map[string][]string // those that differ, by name and by nameAndThreat
}

func nameAndThreat(a Attack) string { return a.name + " " + a.conditions[threatKey] }

func newDescriber(all []measurement) describer {
	var conditions []values
	var attacks []Attack
	for _, m := range all {
		if len(m.attacks) > 0 {
			conditions, attacks = append(conditions, m.conditions), append(attacks, m.attacks...)
		}
	}
	d := describer{showsImagesHash: !isDetermined(conditions, imagesHash, []string{imagesKey}), settings: map[string][]string{}}
	others := collect(conditions, func(v values) values {
		return v.without(imagesKey, imagesHash, weightsKey, emaKey, threatKey, "smoothing")
	})
	d.conditions = append(listDifferences(others...), "smoothing")
	for _, same := range groupBy(attacks, nameAndThreat) {
		d.settings[nameAndThreat(same[0])] = listDifferences(collect(same, func(a Attack) values { return a.settings })...)
	}
	// Only the step size follows from eps. Any other difference must not pass for an effect of the threat model.
	for _, same := range groupBy(attacks, func(a Attack) string { return a.name }) {
		d.settings[same[0].name] = listDifferences(collect(same, func(a Attack) values { return a.settings.without("step_size") })...)
	}
	return d
}

func (d describer) describe(m measurement) Conditions {
	c := Conditions{
		Images: m.conditions[imagesKey], Weights: m.conditions[weightsKey], Threat: m.conditions[threatKey],
		Attacks: d.describeAttacks(m), Evaluation: m.conditions.describe(d.conditions),
	}
	if d.showsImagesHash && len(m.attacks) > 0 {
		c.Images += " (" + m.conditions.format(imagesHash) + ")"
	}
	if m.conditions[emaKey] != "" {
		c.Weights += " (EMA)"
	}
	return c
}

func (d describer) describeAttacks(m measurement) string {
	if m.isUnion() {
		return d.describeAttacksByBall(m.threats)
	}
	return strings.Join(collect(groupBy(m.attacks, Attack.key), d.describeAttack), ", ")
}

// describeAttacksByBall names the balls only if their attacks differ.
func (d describer) describeAttacksByBall(all []measurement) string {
	if len(groupBy(all, d.describeAttacks)) == 1 {
		return d.describeAttacks(all[0])
	}
	return strings.Join(collect(all, func(m measurement) string { return m.describeBall() + ": " + d.describeAttacks(m) }), "; ")
}

// describeAttack describes one algorithm, which ran once with each of several random seeds.
func (d describer) describeAttack(repeated []Attack) string {
	a := repeated[0]
	names := slices.Concat([]string{"surrogate_sha256"}, d.settings[a.name], d.settings[nameAndThreat(a)])
	if steps := a.settings["steps"]; steps != "0" && steps != "1" {
		names = append(names, "steps")
	}
	if a.settings["goal"] != "untargeted" {
		names = append(names, "goal")
	}
	slices.Sort(names)
	text := a.name
	if details := a.settings.describe(slices.Compact(names)); details != "" {
		text += " (" + details + ")"
	}
	if len(repeated) > 1 {
		text += fmt.Sprintf(" with %d seeds", len(repeated))
	}
	return text
}
