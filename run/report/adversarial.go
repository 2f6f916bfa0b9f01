package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"mp/internal/shell"
	"mp/run/metrics"
	"mp/run/result"
)

const titleAdversarial = "Adversarial training compared with standard training"

// addAdversarialComparison adds the section that compares adversarial with standard training.
func (b *builder) addAdversarialComparison() {
	adversarial := b.runsWhere((*Run).isAdversarial)
	if len(adversarial) == 0 || !b.isComparison() {
		return
	}
	baselines := b.selectBaselines(adversarial[0])

	b.startSection(2, sectionAdversarial, titleAdversarial)
	if len(baselines) == 0 {
		b.addMissing(nil, "No baseline: add a run with the same options but without `--adversarial` to the report.")
	}
	b.addRobustnessTable(slices.Concat(baselines, adversarial))

	for _, r := range adversarial {
		hasCommonAttack := false
		for _, baseline := range baselines {
			hasCommonAttack = b.addTradeoffs(r, baseline) || hasCommonAttack
			b.addConfounders(r, baseline, "adversarial")
		}
		if !hasCommonAttack && len(baselines) > 0 {
			command := shell.Command("mp attack {} --attack fast --norm {} --eps {}",
				r.displayDir(), cmp.Or(r.option("adv-norm"), "linf"), cmp.Or(r.option("adv-eps"), "8/255"))
			b.addMissing(r, "No equal attacks to compare: run `%s`, and the same for %s.", command, baselines[0].Name)
		}
	}
}

// selectBaselines returns the standard runs that were attacked, or else the one that is most like r.
func (b *builder) selectBaselines(r *Run) []*Run {
	standard := b.runsWhere(func(o *Run) bool { return !o.isAdversarial() })
	attacked := b.runsWhere(func(o *Run) bool { return !o.isAdversarial() && o.isAttacked() })
	if len(attacked) > 0 || len(standard) == 0 {
		return attacked
	}
	return []*Run{slices.MinFunc(standard, func(x, y *Run) int { return len(listDifferences(r, x)) - len(listDifferences(r, y)) })}
}

// comparedAttackRows returns the results by which runs are compared.
func (r *Run) comparedAttackRows() []shownAttack { return slices.Concat(r.attacks, r.worstCases) }

func (b *builder) addRobustnessTable(runs []*Run) {
	t := Table{Caption: "Clean and robust top-1 (%). Rows marked \"training\" are held-out training images, attacked " +
		"after each epoch. Other rows are results of mp attack. Retained is robust top-1 as a percentage of clean top-1.",
		Columns: []Column{{"run", false}, {"attack", false}, {"eps", true}, {"images", true}, {"clean", true}, {"robust", true},
			{"retained", true}, {"steps", true}, {"adversarial training", false}}}
	for _, r := range runs {
		training := "–"
		if r.isAdversarial() {
			training = fmt.Sprintf("%s, %s", r.option("adversarial"), r.option("adv-eps"))
		}
		addRow := func(row shownAttack, eps string) {
			steps := "–"
			if row.Steps > 0 {
				steps = fmt.Sprint(row.Steps)
			}
			t.Rows = append(t.Rows, []string{r.Name, markUnreliable(row.title(), row.Warnings), eps, fmt.Sprint(row.Images),
				formatPercent(row.Clean1), formatPercent(row.RobustAccuracy()), formatRetained(row.RobustAccuracy(), row.Clean1), steps, training})
		}

		if v := r.bestValidation(); v != nil && v.Robust != nil {
			addRow(newHeldOutRow(v), cmp.Or(v.Robust.Eps, r.option("adv-eps")))
		}
		for _, row := range r.comparedAttackRows() {
			addRow(row, row.formatEps())
		}
	}
	if len(t.Rows) > 0 {
		b.add(t)
	}
}

func newHeldOutRow(v *metrics.Validation) shownAttack {
	row := result.AttackRow{Attack: cmp.Or(v.Robust.Attack, "PGD-10") + ", training", Images: v.Robust.Images, Robust: &v.Robust.Top1, Clean1: math.NaN()}
	if v.Robust.CleanTop1 != nil {
		row.Clean1 = *v.Robust.CleanTop1
	}
	return shownAttack{Attack: result.Attack{AttackRow: row, Warnings: v.Warnings}}
}

// formatRetained formats part as a percentage of total.
func formatRetained(part, total float64) string {
	if !(total > 0) || math.IsNaN(part) {
		return "–"
	}
	return result.FormatFloat(100*part/total, 0) + " %"
}

// addTradeoffs lists the change in robust and clean accuracy under equal attacks, and reports whether there are any.
func (b *builder) addTradeoffs(r, baseline *Run) (hasCommonAttack bool) {
	var l List
	for _, x := range r.comparedAttackRows() {
		similar := slices.DeleteFunc(baseline.comparedAttackRows(), func(y shownAttack) bool {
			return x.Algorithm() != y.Algorithm() || x.formatEpsUnit() != y.formatEpsUnit()
		})
		if len(similar) == 0 {
			continue
		}
		y := slices.MinFunc(similar, func(u, v shownAttack) int { return x.countDifferences(u) - x.countDifferences(v) })
		differing := x.differingSettings(y)
		hasCommonAttack = hasCommonAttack || len(differing) == 0

		text := fmt.Sprintf("%s and %s are not compared, because ", r.Name, baseline.Name)
		switch {
		case len(differing) > 0:
			text += "their attack settings differ (" + strings.Join(differing, ", ") + ")."
		case x.Robust == nil || y.Robust == nil:
			text += "an earlier release has stored only the attacked accuracy."
		case len(x.Warnings)+len(y.Warnings) > 0:
			text += "the attack has warnings."
		default:
			text = describeTradeoff(attackedRun{r.Name, x}, attackedRun{baseline.Name, y})
		}
		l.Items = append(l.Items, []Span{{Text: fmt.Sprintf("%s at eps %s: %s", x.title(), x.formatEps(), text)}})
	}

	if len(l.Items) > 0 {
		b.add(l)
	}
	return hasCommonAttack
}

// countDifferences ranks the counterparts of a row: by settings, and then best weights with best, last with last.
func (a shownAttack) countDifferences(b shownAttack) int {
	count := 2 * len(a.differingSettings(b))
	if a.Settings.Get("weights") != b.Settings.Get("weights") {
		count++
	}
	return count
}

// attackedRun is a run's name and its result under one attack.
type attackedRun struct {
	name string
	shownAttack
}

func describeTradeoff(x, y attackedRun) string {
	text := fmt.Sprintf("%s has %.1f %% robust top-1 and %s has %.1f %% (%s points); clean top-1 is %.1f and %.1f %% (%s points).",
		x.name, *x.Robust, y.name, *y.Robust, formatSigned(*x.Robust-*y.Robust, 1),
		x.Clean1, y.Clean1, formatSigned(x.Clean1-y.Clean1, 1))
	for range 2 {
		text += stateIfHigher(x.robustAccuracy(), y.robustAccuracy(), x.name+" is more robust to this attack")
		text += stateIfHigher(x.cleanAccuracy(), y.cleanAccuracy(), x.name+" is more accurate on clean images")
		x, y = y, x
	}
	return text
}
