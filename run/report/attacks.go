package report

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/chart"
	"mp/internal/shell"
	"mp/run/metrics"
	"mp/run/result"
)

// addAttackSection adds the section on adversarial robustness, for the runs that it concerns.
func (b *builder) addAttackSection() {
	runs := slices.DeleteFunc(slices.Clone(b.runs), func(r *Run) bool {
		return len(r.attacks) == 0 && !r.isAdversarial() && !b.isCourseWork()
	})
	if len(runs) == 0 {
		return
	}
	b.startSection(2, "attacks", "Adversarial robustness")
	attacks, eps := "pgd", shell.Flags{}
	if b.isCourseWork() {
		attacks = "course,pgd"
		eps.Add("eps", "1/255")
	}
	for _, r := range runs {
		b.startRunSection(r, "attacks")
		if len(r.attacks) == 0 {
			b.addMissing(r, "No attack results: run `%s`.",
				shell.Command("mp attack {} --checkpoint {} --attack {} {...} --out {}", r.displayData(), r.displayDir(), attacks, eps, r.resultPath("attack")))
		} else {
			b.addAttackTable(r)
			b.addAttackCurves(r)
			b.addAttackImages(r)
		}
		if r.isAdversarial() {
			b.addTaggedImages(r, metrics.TagAdversarial)
		}
	}
}

// addAttackTable adds a table with one row per attack, and the attacks' warnings and settings.
func (b *builder) addAttackTable(r *Run) {
	t := Table{Caption: "Accuracy under attack" + b.ofRun(r) + ", in %, before and after each attack. 8-bit top-1 is measured " +
		"after quantizing the adversarial images to 8 bits. The success rate is over correctly classified images or, for a " +
		"targeted attack, over images of other classes. l∞ is the largest perturbation × 255.",
		Columns: []Column{{"attack", false}, {"norm", false}, {"eps", true}, {"steps", true}, {"images", true}, {"clean top-1", true},
			{"top-5", true}, {"robust top-1", true}, {"8-bit top-1", true}, {"top-5", true},
			{"success", true}, {"l∞ × 255", true}, {"l2", true}, {"time", true}}}
	var settings List
	for _, row := range r.attackRows() {
		if text := row.formatSettings(); text != "" {
			settings.Items = append(settings.Items, parseSpans(fmt.Sprintf("%s, eps %s: %s", row.title(), row.formatEps(), text)))
		}
		t.Rows = append(t.Rows, []string{markUnreliable(row.title(), row.Warnings), row.Norm, row.formatEps(), fmt.Sprint(row.Steps),
			fmt.Sprint(row.Images), result.FormatFloat(row.Clean1, 1), result.FormatFloat(row.Clean5, 1), result.FormatFloat(row.Top1, 1),
			formatOptional(row.Rounded), formatOptional(row.Top5), result.FormatFloat(row.Success, 1),
			result.FormatFloat(255*row.Linf, 2), result.FormatFloat(row.L2, 2), formatSeconds(row.Seconds)})
	}
	b.add(t)
	b.addWorstCaseTable(r)
	if warnings := r.attackWarnings(); len(warnings.Items) > 0 {
		b.add(paragraphf("Accuracies with a warning may overstate robustness:"), warnings)
	}
	if len(settings.Items) > 0 {
		b.add(paragraphf("Other settings that affect these results. Digests cover the weights and the images' names and labels."), settings)
	}
}

// attackWarnings lists the first warning of each kind for each attack, from its rows and curves.
func (r *Run) attackWarnings() (l List) {
	for _, a := range r.attacks {
		seen := map[string]bool{}
		for _, row := range slices.Concat(a.Rows, a.Curve) {
			for _, w := range row.Warnings {
				if kind := metrics.WarningKind(row.Attack + ": " + w); !seen[kind] {
					seen[kind] = true
					l.Items = append(l.Items,
						parseSpans(fmt.Sprintf("%s, eps %s, %s: %s", row.title(), row.formatEps(), formatCount(row.Steps, "step"), w)))
				}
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

// attackRows returns the rows of all of the run's attack results.
func (r *Run) attackRows() []attackRow {
	var out []attackRow
	for _, a := range r.attacks {
		out = append(out, a.Rows...)
	}
	return out
}

// comparedAttackRows returns the results by which runs are compared.
func (r *Run) comparedAttackRows() []attackRow { return append(r.attackRows(), r.worstCaseRows()...) }

// addAttackCurves plots the results of `mp attack --curve`, with one plot for each norm and unit of
// eps.
func (b *builder) addAttackCurves(r *Run) {
	for _, a := range r.attacks {
		if len(a.Curve) < 2 {
			continue
		}
		if a.Curve[0].Steps != a.Curve[1].Steps {
			b.addAttackCurve(r, a.Curve, "steps", func(p attackRow) float64 { return float64(p.Steps) })
			continue
		}
		const scaledEps = "eps × 255"
		scales := map[string][]attackRow{}
		for _, p := range a.Curve {
			label := scaledEps
			if unit := strings.TrimPrefix(p.formatEpsUnit(), formatEps(p.Eps)); unit != "" {
				label = "eps" + unit
			}
			scales[label] = append(scales[label], p)
		}
		for _, label := range slices.Sorted(maps.Keys(scales)) {
			scale := 1.
			if label == scaledEps {
				scale = 255
			}
			b.addAttackCurve(r, scales[label], label, func(p attackRow) float64 { return scale * p.Eps })
		}
	}
}

// addAttackCurve plots each attack's top-1 against the value that xOf returns.
func (b *builder) addAttackCurve(r *Run, points []attackRow, label string, xOf func(attackRow) float64) {
	steps := label == "steps"
	c := chart.Lines{XLabel: label, YLabel: "top-1 (%)", FromZero: true, LogX: steps}
	for _, p := range points {
		if n := len(c.Curves); n == 0 || c.Curves[n-1].Name != p.Attack {
			c.Curves = append(c.Curves, chart.Curve{Name: p.Attack, Color: chart.SeriesColor(n), Dots: true})
			if !steps {
				c.Curves[n].Points = append(c.Curves[n].Points, [2]float64{0, p.Clean1})
			}
		}
		l := &c.Curves[len(c.Curves)-1]
		l.Points = append(l.Points, [2]float64{xOf(p), p.Top1})
	}
	b.addPlot("Accuracy under attack by "+strings.TrimSuffix(label, " × 255")+points[0].resolution().Suffix()+b.ofRun(r)+".", c)
}

// addAttackImages adds the example images of each attack.
func (b *builder) addAttackImages(r *Run) {
	for _, a := range r.attacks {
		for _, row := range a.Rows {
			path := filepath.Join(a.folder, filepath.Base(row.Attack)+".png")
			if _, err := os.Stat(path); err != nil {
				continue // saved with --json alone
			}
			caption := fmt.Sprintf("Images before and after %s, eps %s%s, with the amplified perturbation.",
				row.title(), row.formatEps(), b.ofRun(r))
			if m, ok := r.loadImage(path, caption); ok {
				b.add(ImageBlock{m, caption})
			}
		}
	}
}

// addAdversarialComparison adds the section that compares adversarial with standard training.
func (b *builder) addAdversarialComparison() {
	var adversarial, baselines []*Run
	for _, r := range b.runs {
		if r.isAdversarial() {
			adversarial = append(adversarial, r)
		} else {
			baselines = append(baselines, r)
		}
	}
	if len(adversarial) == 0 || !b.isComparison() {
		return
	}
	b.startSection(2, "robustness", "Adversarial training compared with standard training")
	t := Table{Caption: "Clean and robust top-1 (%). Rows marked \"training\" are held-out training images, attacked with PGD-10 " +
		"after each epoch. Other rows are saved results of mp attack. Retained is robust top-1 as a percentage of clean top-1.",
		Columns: []Column{{"run", false}, {"adversarial training", false}, {"attack", false}, {"eps", true},
			{"images", true}, {"clean", true}, {"robust", true}, {"retained", true}}}
	bars := chart.Bars{Unit: "%", Series: []string{"clean", "attacked"}}
	for _, r := range append(slices.Clone(baselines), adversarial...) {
		training := "–"
		if r.isAdversarial() {
			training = fmt.Sprintf("%s, %s", r.option("adversarial"), r.option("adv-eps"))
		}
		add := func(attack, eps string, images int, clean, attacked float64) {
			t.Rows = append(t.Rows, []string{r.Name, training, attack, eps, fmt.Sprint(images),
				formatPercent(clean), formatPercent(attacked), formatRetained(attacked, clean)})
			bars.Rows = append(bars.Rows, chart.Row{Name: fmt.Sprintf("%s, %s %s", r.Name, attack, eps), Values: []float64{clean, attacked}})
		}
		if v := r.bestValidation(); v != nil && v.Robust != nil { // Robust: on held-out images under attack
			clean := math.NaN()
			if v.Robust.CleanTop1 != nil {
				clean = *v.Robust.CleanTop1
			}
			add(markUnreliable("PGD-10, training", v.Warnings), r.option("adv-eps"), v.Robust.Images, clean, v.Robust.Top1)
		}
		for _, row := range r.comparedAttackRows() {
			add(markUnreliable(row.title(), row.Warnings), row.formatEps(), row.Images, row.Clean1, row.Top1)
		}
		if len(r.attackRows()) == 0 {
			b.addMissing(r, "No saved attack results to compare: run `%s`, and the same for the other runs.",
				shell.Command("mp attack {} --checkpoint {} --attack pgd --eps {} --out {}",
					r.displayData(), r.displayDir(), b.trainingEps(adversarial), r.resultPath("attack")))
		}
	}
	if len(baselines) == 0 {
		b.addMissing(nil, "No baseline: add a run with the same options but without `--adversarial` to the report.")
	}
	if len(t.Rows) == 0 {
		return
	}
	b.add(t)
	b.add(Plot{Figure: bars, Caption: "Top-1 accuracy on clean and adversarial images."})
	b.addRobustnessTradeoffs(baselines, adversarial)
	for _, r := range adversarial {
		for _, c := range baselines {
			if c.option("model") == r.option("model") {
				b.addConfounders(r, c, "adversarial") // lists the other options that differ
			}
		}
	}
}

// formatRetained formats part as a percentage of total.
func formatRetained(part, total float64) string {
	if !(total > 0) {
		return "–"
	}
	return result.FormatFloat(100*part/total, 0) + " %"
}

// trainingEps returns the eps of the first adversarial run, or 8/255 if it is unknown.
func (b *builder) trainingEps(runs []*Run) string {
	if eps := runs[0].option("adv-eps"); eps != "" {
		return eps
	}
	return "8/255"
}

// addRobustnessTradeoffs lists the change in robust and clean accuracy from adversarial training,
// under equal attacks.
func (b *builder) addRobustnessTradeoffs(baselines, adversarial []*Run) {
	var l List
	for _, r := range adversarial {
		for _, c := range baselines {
			for _, x := range r.comparedAttackRows() {
				for _, y := range c.comparedAttackRows() {
					if x.Attack != y.Attack || x.formatEpsUnit() != y.formatEpsUnit() {
						continue
					}
					if other := x.differingSettings(y); len(other) > 0 {
						l.Items = append(l.Items,
							parseSpans(fmt.Sprintf("%s at eps %s: %s and %s are not compared, because their attack settings differ (%s).",
								x.Attack, x.formatEps(), r.Name, c.Name, strings.Join(other, ", "))))
						continue
					}
					if len(x.Warnings)+len(y.Warnings) > 0 {
						l.Items = append(l.Items,
							parseSpans(fmt.Sprintf("%s at eps %s: %s and %s are not compared, because the attack has warnings.",
								x.Attack, x.formatEps(), r.Name, c.Name)))
						continue
					}
					l.Items = append(l.Items, parseSpans(fmt.Sprintf("%s at eps %s: %s has %s %% robust top-1 and %s has %s %% (%s "+
						"points); clean top-1 is %s and %s %% (%s points).", x.Attack, x.formatEps(),
						r.Name, result.FormatFloat(x.Top1, 1), c.Name, result.FormatFloat(y.Top1, 1), formatSigned(x.Top1-y.Top1, 1),
						result.FormatFloat(x.Clean1, 1), result.FormatFloat(y.Clean1, 1), formatSigned(x.Clean1-y.Clean1, 1))))
				}
			}
		}
	}
	if len(l.Items) > 0 {
		b.add(l)
	}
}
