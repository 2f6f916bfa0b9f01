package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/run/metrics"
	"mp/run/result"
)

// attackedRun is a run and its result under one attack.
type attackedRun struct {
	run *Run
	shownAttack
	eps string
}

// listAttackedRuns returns the attacks, the worst cases and the attacks during training, in this order. The runs with
// the same attack are adjacent.
func (rs runSet) listAttackedRuns() []attackedRun {
	var single, combined, heldOut []attackedRun
	for _, r := range rs {
		attribute := func(a shownAttack) attackedRun { return attackedRun{run: r, shownAttack: a, eps: a.formatEps()} }
		single = append(single, lists.Map(r.attacks, attribute)...)
		combined = append(combined, lists.Map(r.worstCases, attribute)...)
		if v := r.bestValidation(); rs.isComparison() && v != nil && v.Robust != nil {
			heldOut = append(heldOut, attackedRun{run: r, shownAttack: newHeldOutRow(v), eps: r.formatHeldOutEps(v.Robust)})
		}
	}
	groups := lists.GroupBy(slices.Concat(single, combined, heldOut), func(a attackedRun) string {
		a.variant = "" // it only distinguishes the rows of one run
		return fmt.Sprint(a.title(), a.eps, a.Steps)
	})
	return slices.Concat(groups...)
}

func (r *Run) formatHeldOutEps(robust *metrics.Robust) string {
	eps := cmp.Or(robust.Eps, r.option("adv-eps"))
	if robust.Norm == "" || robust.Norm == "linf" {
		return eps
	}
	return eps + " (" + robust.Norm + ")"
}

func newHeldOutRow(v *metrics.Validation) shownAttack {
	row := result.AttackRow{
		Attack: cmp.Or(v.Robust.Attack, "PGD-10") + ", training",
		Images: v.Robust.Images,
		Robust: &v.Robust.Top1,
		Clean1: math.NaN(),
	}
	if v.Robust.CleanTop1 != nil {
		row.Clean1 = *v.Robust.CleanTop1
	}
	return shownAttack{Attack: result.Attack{AttackRow: row, Warnings: v.Warnings}, isHeldOut: true}
}

// addAttackTable adds the report's only table of attacks, with one row per attack and run, and their warnings.
func (b *builder) addAttackTable() {
	rows := b.runs.listAttackedRuns()
	if len(rows) == 0 {
		return
	}

	t := Table{Caption: describeAttackTable(rows), Columns: []Column{
		{"attack", false}, {"eps", false}, {"run", false}, {"clean top-1", true}, {"robust top-1", true}, {"95 % interval", true},
		{"attacked top-1", true}, {"attacked top-5", true}, {"steps", true}, {"images", true}, {"size, px", true},
	}}
	sizes := lists.Map(rows, func(a attackedRun) string { return a.Settings.Get("eps_size") })
	hasSeveralSizes := slices.ContainsFunc(sizes, func(size string) bool { return size != "" && size != sizes[0] })
	for i, row := range rows {
		if !hasSeveralSizes {
			sizes[i] = ""
		}
		t.Rows = append(t.Rows, append(b.runs.formatAttackRow(row), cmp.Or(sizes[i], "–")))
	}
	b.add(dropEmptyColumns(t))

	if warnings := b.runs.listAttackWarnings(rows); len(warnings.Items) > 0 {
		b.add(paragraphf("Accuracies with a warning may overstate robustness:"), warnings)
	}
}

func describeAttackTable(rows []attackedRun) string {
	caption := "Accuracy under attack, in %. The norm is linf unless stated. A robust image is classified correctly before and after the attack."
	if slices.ContainsFunc(rows, attackedRun.showsAttacked) {
		caption += " Attacked accuracy counts only the latter."
	}
	if slices.ContainsFunc(rows, func(a attackedRun) bool { return len(a.combined) > 0 }) {
		caption += " Rows with several attacks are the worst case per image."
	}
	if slices.ContainsFunc(rows, func(a attackedRun) bool { return a.isHeldOut }) {
		caption += ` Rows marked "training" are held-out training images, attacked after the best epoch.`
	}
	return caption
}

// showsAttacked reports whether the attacked accuracy is a main figure: the course asks for it, and some results of
// earlier releases have no other.
func (a attackedRun) showsAttacked() bool {
	return a.Algorithm() == result.CourseAttack || a.Robust == nil
}

func (rs runSet) formatAttackRow(a attackedRun) []string {
	steps := "–"
	if a.Steps > 0 {
		steps = fmt.Sprint(a.Steps)
	}
	name := "–"
	if rs.isComparison() {
		name = a.run.Name
	}
	interval := "–"
	if a.Robust != nil {
		interval = a.robustAccuracy().formatInterval()
	}
	attacked := []string{"–", "–"}
	if a.showsAttacked() {
		attacked = []string{result.FormatFloat(a.Attacked, 1), formatOptional(a.Top5)}
	}

	return slices.Concat(
		[]string{markUnreliable(a.title(), a.Warnings), a.eps, name},
		[]string{result.FormatFloat(a.Clean1, 1), formatOptional(a.Robust), interval},
		attacked,
		[]string{steps, fmt.Sprint(a.Images)})
}

// listAttackWarnings lists the first warning of each kind for each attack and run.
func (rs runSet) listAttackWarnings(rows []attackedRun) (l List) {
	seen := map[string]bool{}
	for _, row := range rows {
		if len(row.combined) > 0 || row.isHeldOut { // its attacks or the summary have them
			continue
		}
		subject := row.label() + rs.ofRun(row.run)
		for _, w := range row.Warnings {
			kind := result.AttackWarningKind(w)
			if !seen[subject+kind] {
				seen[subject+kind] = true
				l.Items = append(l.Items, parseSpans(subject+": "+row.run.displayText(w)))
			}
		}
	}
	return l
}

// addAttackSettings adds the figures and settings that the table of attacks omits.
func (b *builder) addAttackSettings() {
	t := Table{
		Caption: "Other figures and settings of the attacks. Accuracies are in %. 8-bit top-1 is the attacked top-1 after quantizing the " +
			"adversarial images. The success rate is over correctly classified images or, for a targeted attack, over images of other classes.",
		Columns: []Column{{"run", false}, {"attack", false}, {"figures", false}, {"settings", false}},
	}
	for _, r := range b.runs.where((*Run).isAttacked) {
		common := findCommonSettings(r.attacks)
		if len(common) > 0 {
			t.Rows = append(t.Rows, []string{r.Name, "all", "", formatSettings(common)})
		}
		for _, row := range r.attacks {
			t.Rows = append(t.Rows, []string{r.Name, row.label(), row.formatOtherFigures(), row.formatSettingsExcept(common)})
		}
	}
	b.addTable(dropEmptyColumns(t))
}

func (a shownAttack) formatOtherFigures() string {
	figures := []string{
		"attacked top-1 " + result.FormatFloat(a.Attacked, 1),
		"8-bit top-1 " + formatOptional(a.Rounded),
		"clean top-5 " + result.FormatFloat(a.Clean5, 1),
		"attacked top-5 " + formatOptional(a.Top5),
		"success " + result.FormatFloat(a.Success, 1),
		"largest l∞ " + result.FormatFloat(255*a.Linf, 2) + "/255",
		"mean l2 " + result.FormatFloat(a.L2, 2),
		"time " + quantity.FormatSeconds(a.Seconds),
	}
	return strings.Join(slices.DeleteFunc(figures, func(text string) bool { return strings.HasSuffix(text, "–") }), ", ")
}

// markUnreliable appends a marker to the name of an attack whose result has warnings.
func markUnreliable(attack string, warnings []string) string {
	if len(warnings) > 0 {
		return attack + " (unreliable)"
	}
	return attack
}

// formatOptional formats a percentage, or a dash if v is nil.
func formatOptional(v *float64) string {
	if v == nil {
		return "–"
	}
	return result.FormatFloat(*v, 1)
}
