package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/internal/chart"
	"mp/internal/shell"
	"mp/run/metrics"
	"mp/run/result"
)

// addAttackSection adds the section on adversarial robustness, for the runs that it concerns.
func (b *builder) addAttackSection() {
	runs := b.runsWhere(func(r *Run) bool { return r.isAttacked() || r.isAdversarial() })
	if len(runs) == 0 && b.isCourseWork() {
		runs = []*Run{b.courseRun()}
	}
	if len(runs) == 0 {
		return
	}

	b.startSection(2, sectionAttacks, "Adversarial robustness")
	attack := "fast"
	if b.isCourseWork() {
		attack = result.CourseAttack
	}
	for _, r := range runs {
		b.startRunSection(r, sectionAttacks)
		if r.isAttacked() {
			b.addAttackTable(r)
			b.addAttackCurves(r)
			b.addAttackImages(r)
		} else {
			b.addMissing(r, "No attack results: run `%s`.", shell.Command("mp attack {} --attack {}", r.displayDir(), attack))
		}
		if r.isAdversarial() && !b.isComparison() {
			b.addTaggedImages(r, metrics.TagAdversarial)
		}
	}
}

func (r *Run) isAttacked() bool { return len(r.attacks) > 0 }

// addAttackTable adds a table with one row per attack, the worst cases, and the attacks' warnings.
func (b *builder) addAttackTable(r *Run) {
	t := Table{Caption: "Accuracy under attack" + b.ofRun(r) + ", in %. A robust image is classified correctly before and after the attack; " +
		"attacked top-1 counts only the latter. 8-bit top-1 is the attacked top-1 " +
		"after quantizing the adversarial images to 8 bits. The success rate is over correctly classified images or, for a " +
		"targeted attack, over images of other classes. l∞ is the largest perturbation × 255.",
		Columns: []Column{{"attack", false}, {"norm", false}, {"eps", false}, {"steps", true}, {"images", true}, {"clean top-1", true},
			{"top-5", true}, {"robust top-1", true}, {"attacked top-1", true}, {"8-bit top-1", true}, {"top-5", true},
			{"success", true}, {"l∞ × 255", true}, {"l2", true}, {"time", true}}}
	for _, row := range r.attacks {
		t.Rows = append(t.Rows, []string{markUnreliable(row.title(), row.Warnings), row.Norm, row.formatEps(), fmt.Sprint(row.Steps),
			fmt.Sprint(row.Images), result.FormatFloat(row.Clean1, 1), result.FormatFloat(row.Clean5, 1),
			formatOptional(row.Robust), result.FormatFloat(row.Attacked, 1),
			formatOptional(row.Rounded), formatOptional(row.Top5), result.FormatFloat(row.Success, 1),
			result.FormatFloat(255*row.Linf, 2), result.FormatFloat(row.L2, 2), formatSeconds(row.Seconds)})
	}
	b.add(dropEmptyColumns(t))

	b.addWorstCaseTable(r)
	if warnings := r.attackWarnings(); len(warnings.Items) > 0 {
		b.add(paragraphf("Accuracies with a warning may overstate robustness:"), warnings)
	}
}

// addAttackSettings adds the settings that the tables of attacks omit.
func (b *builder) addAttackSettings() {
	t := Table{Caption: "Other settings of the attacks.", Columns: []Column{{"run", false}, {"attack", false}, {"settings", false}}}
	for _, r := range b.runsWhere((*Run).isAttacked) {
		common := findCommonSettings(r.attacks)
		t.Rows = append(t.Rows, []string{r.Name, "all", formatSettings(common)})
		for _, row := range r.attacks {
			t.Rows = append(t.Rows, []string{r.Name, row.label(), row.formatSettingsExcept(common)})
		}
	}

	t.Rows = slices.DeleteFunc(t.Rows, func(row []string) bool { return row[2] == "" })
	if len(t.Rows) > 0 {
		b.add(t)
	}
}

// attackWarnings lists the first warning of each kind for each attack, from its rows and curves.
func (r *Run) attackWarnings() (l List) {
	seen := map[string]bool{}
	for _, row := range r.listAttackPoints() {
		for _, w := range row.Warnings {
			if kind := metrics.WarningKind(row.Name() + ": " + w); !seen[kind] {
				seen[kind] = true
				l.Items = append(l.Items, parseSpans(row.label()+": "+r.displayText(w)))
			}
		}
	}
	return l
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

// listAttackPoints returns the run's attacks and the points of its curves.
func (r *Run) listAttackPoints() []shownAttack {
	return slices.Concat(r.attacks, slices.Concat(r.curves...))
}

// attackCurve is the result of `mp attack --curve`: for each attack, rows over eps or steps.
type attackCurve []shownAttack

func (b *builder) addAttackCurves(r *Run) {
	var plots []linePlot
	for _, curve := range r.curves {
		plots = append(plots, curve.plot(b.ofRun(r))...)
	}
	for i, p := range plots {
		plots[i].caption += listPoints(p.lines)
	}
	b.addPlotsInPairs(plots...)
}

// listPoints returns the values of short curves, so that a write-up can quote them.
func listPoints(lines chart.Lines) (text string) {
	const maxPoints = 10
	for _, c := range lines.Curves {
		var values []string
		for _, p := range c.Points {
			values = append(values, fmt.Sprintf("%.1f %% at %.4g", p[1], p[0]))
		}
		if len(values) <= maxPoints {
			text += fmt.Sprintf(" %s: %s.", c.Name, strings.Join(slices.Compact(values), ", "))
		}
	}
	return text
}

// plot returns one plot for each norm and unit of eps.
func (c attackCurve) plot(ofRun string) (plots []linePlot) {
	if len(c) < 2 {
		return nil
	}
	if c[0].Eps == c[1].Eps {
		caption := fmt.Sprintf("Accuracy under attack%s by steps, on %s.", ofRun, formatCount(c[0].Images, "image"))
		if !slices.ContainsFunc(c, func(p shownAttack) bool { return p.formatEps() != c[0].formatEps() }) {
			caption += " Eps is " + c[0].formatEps() + "."
		}
		return []linePlot{{caption, c.chart("steps", func(p shownAttack) float64 { return float64(p.Steps) })}}
	}

	const scaledEps = "eps × 255"
	scales := map[string]attackCurve{}
	for _, p := range c {
		label := scaledEps
		if unit := strings.TrimPrefix(p.formatEpsUnit(), result.FormatEps(p.Eps)); unit != "" {
			label = "eps" + unit
		}
		scales[label] = append(scales[label], p)
	}

	caption := fmt.Sprintf("Accuracy under attack%s by eps%s, on %s.", ofRun, c[0].Settings.Resolution().Suffix(), formatCount(c[0].Images, "image"))
	for _, label := range slices.Sorted(maps.Keys(scales)) {
		scale := 1.
		if label == scaledEps {
			scale = 255
		}
		plots = append(plots, linePlot{caption, scales[label].chart(label, func(p shownAttack) float64 { return scale * p.Eps })})
	}
	return plots
}

// chart plots each attack's top-1 against the value that xOf returns.
func (c attackCurve) chart(label string, xOf func(shownAttack) float64) chart.Lines {
	isBySteps := label == "steps"
	hasZero := slices.ContainsFunc(c, func(p shownAttack) bool { return xOf(p) == 0 })
	lines := chart.Lines{XLabel: label, YLabel: "top-1 (%)", FromZero: true, LogX: isBySteps && !hasZero, IntegerX: isBySteps}
	for _, p := range c {
		if n := len(lines.Curves); n == 0 || lines.Curves[n-1].Name != p.title() {
			lines.Curves = append(lines.Curves, chart.Curve{Name: p.title(), Color: chart.SeriesColor(n), Dots: true})
			if !isBySteps {
				lines.Curves[n].Points = [][2]float64{{0, p.Clean1}}
			}
		}
		last := &lines.Curves[len(lines.Curves)-1]
		last.Points = append(last.Points, [2]float64{xOf(p), p.Top1})
	}
	return lines
}

// addAttackImages adds the first example images of each algorithm. The bundle has all of them.
func (b *builder) addAttackImages(r *Run) {
	isShown := map[string]bool{}
	for _, row := range r.attacks {
		hasEnough := b.isComparison() && len(isShown) > 0 && row.Algorithm() != result.CourseAttack
		if row.sheet.File == "" || isShown[row.Name()] || hasEnough {
			continue
		}
		caption := fmt.Sprintf("Images%s before and after %s, with the amplified perturbation.", b.ofRun(r), row.label())
		if m, ok := r.loadSheet(row.sheet, caption); ok {
			b.add(ImageBlock{m, caption})
			isShown[row.Name()] = true
		}
	}
}
