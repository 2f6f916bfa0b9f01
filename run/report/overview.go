package report

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/result"
)

// addSummary sets the title and adds the first section, with the main results.
func (b *builder) addSummary() {
	b.startSection(2, sectionSummary, "Summary")
	if b.runs.isComparison() {
		b.doc.Title = fmt.Sprintf("%d runs compared", len(b.runs))
		b.doc.Subtitle = joinWithAnd(lists.Map(b.runs, func(r *Run) string { return r.Name }))
		b.addRunTable()
	} else {
		r := b.runs[0]
		b.doc.Title = r.Name
		b.doc.Subtitle = describeRun(r)
		b.addKeyMetrics(r)
	}
	var l List
	for _, r := range b.runs {
		l.Items = append(l.Items, b.findings(r)...)
	}
	if len(l.Items) > 0 {
		b.add(l)
	}
	b.addEvaluationTable()
	b.addChosenOptions()
}

// describeRun returns a one-line description of a run.
func describeRun(r *Run) string {
	text := r.modelName()
	if text == "" {
		return "a run with unknown options"
	}
	if data := r.option("data"); data != "" {
		text += " on " + filepath.Base(data)
	}
	text += ", "
	if r.option("conv") == "own" {
		text += "custom convolution, "
	}
	if r.isAdversarial() {
		text += fmt.Sprintf("adversarial training with %s, ", r.option("adversarial"))
	}
	unit := "epochs"
	if r.option("epochs") == "1" {
		unit = "epoch"
	}
	return text + fmt.Sprintf("recipe %s, %s %s", r.option("recipe"), r.option("epochs"), unit)
}

// addKeyMetrics adds the main results of a single run, after any warnings about them.
func (d *draft) addKeyMetrics(r *Run) {
	v := r.bestValidation()
	if v == nil {
		return
	}
	add := func(value, unit, label string) { d.doc.Keys = append(d.doc.Keys, KeyMetric{value, unit, label}) }

	if drop, ok := r.findCollapse(); ok && heldOutAccuracy(drop.from).exceeds(heldOutAccuracy(drop.to)) {
		add("Overfitted", "", r.collapse.Headline())
	}
	if len(v.Warnings) > 0 {
		add("Unreliable", "", metrics.WarningKind(v.Warnings[0]))
	}

	if v.Robust != nil {
		add(formatPercent(v.Robust.Top1), "%", "held-out top-1 under "+v.Robust.Threat())
	}
	add(formatPercent(v.Top1), "%", r.source.LabelValidation("best validation top-1"))
	if r.showsTop5() {
		add(formatPercent(v.Top5), "%", "top-5 at that epoch")
	}
	add(fmt.Sprint(v.Epoch), fmt.Sprintf("of %d", v.Epochs), "best epoch")
	if s := r.totalSeconds(); s > 0 {
		add(quantity.FormatSeconds(s), "", "training and validation")
	}
	if r.evaluation != nil {
		add(result.FormatFloat(float64(r.evaluation.Parameters)/1e6, 2), "million", "parameters")
	}
}

// isMostAccurate reports whether r is significantly more accurate than every other run.
func (rs runSet) isMostAccurate(r *Run) bool {
	lower := rs.where(func(o *Run) bool { return r.hasValidationImagesOf(o) && r.bestAccuracy().exceeds(o.bestAccuracy()) })
	return len(lower) == len(rs)-1
}

// findings returns the summary's list items for a run. If the run has no result, it also notes that among the
// missing results.
func (b *builder) findings(r *Run) [][]Span {
	v := r.bestValidation()
	if n := len(r.validations); v == nil && n > 0 && r.isAdversarial() {
		last := r.validations[n-1]
		return [][]Span{parseSpans(fmt.Sprintf("%s: no best checkpoint yet, because eps has not reached its final value after epoch "+
			"%d of %d; clean top-1 is %s %%.", r.Name, last.Epoch, last.Epochs, formatPercent(last.Top1)))}
	}
	if v == nil {
		b.addMissing(r, "In the logs, no validation is recorded: the run stopped before the first one, or its files were lost.")
		if e := r.evaluation; e != nil {
			return [][]Span{parseSpans(fmt.Sprintf("%s: %s on %s, as evaluated for this report; no "+
				"validation was recorded during training.", r.Name, describeAccuracy(e.Top1, e.Top5, e.ShowsTop5()), describeImages(e.Source)))}
		}
		return [][]Span{parseSpans(fmt.Sprintf("%s: no validation is recorded, so there is no result.", r.Name))}
	}

	var out [][]Span
	add := func(text string) {
		if text != "" {
			out = append(out, []Span{{Text: r.Name + ": " + text}})
		}
	}
	add(r.describeCollapse())
	out = append(out, r.robustFindings(v)...)
	if !b.runs.isComparison() { // otherwise the table has it
		add(fmt.Sprintf("%s on %s after epoch %d of %d (95 %% interval of top-1: %s).", describeAccuracy(v.Top1, v.Top5, r.showsTop5()),
			r.source.LabelValidation(quantity.Count(v.Images, "validation image")), v.Epoch, v.Epochs, r.bestAccuracy().formatInterval()))
	}
	isMoreAccurate := func(other metrics.Validation) bool { return other.Top1 > v.Top1 }
	if selection, usesValidation := r.source.DescribeSelection(); usesValidation && slices.ContainsFunc(r.validations, isMoreAccurate) {
		add("another epoch has a higher top-1; the best one was selected by " + selection + ".")
	}
	if note := r.source.DescribeValidationNoise(); note != "" {
		add(note + ".")
	}
	if last := r.validations[len(r.validations)-1]; last.Epoch < last.Epochs {
		add(fmt.Sprintf("the run has completed %d of %d epochs.", r.epochsDone, last.Epochs))
	}
	if figures, verdict := r.describeFit(); verdict != "" || !b.runs.isComparison() {
		add(figures + verdict)
	}

	e := r.evaluation
	if e == nil {
		return out
	}
	differsFromLog := e.Images == v.Images && math.Abs(e.Top1-v.Top1) > .5
	otherSplit := e.Split != "" && e.Split != "val"
	if differsFromLog || e.Weights == checkpoint.WeightsLast || otherSplit {
		out = append(out, parseSpans(fmt.Sprintf("%s: re-evaluated for this report on %s, the %s has %s %% top-1; the training log has %s %%.",
			r.Name, describeImages(e.Source), describeWeights(e.Source), formatPercent(e.Top1), formatPercent(v.Top1))))
	}
	for _, w := range e.Warnings {
		add("warning: " + r.displayText(w) + ".")
	}
	return out
}

// describeAccuracy returns a phrase such as "22.50 % top-1 and 50.00 % top-5".
func describeAccuracy(top1, top5 float64, withTop5 bool) string {
	text := formatPercent(top1) + " % top-1"
	if withTop5 {
		text += " and " + formatPercent(top5) + " % top-5"
	}
	return text
}

// robustFindings returns the robust accuracy of a run's best validation, and the warnings of its summary.
func (r *Run) robustFindings(best *metrics.Validation) (out [][]Span) {
	var findings metrics.Findings
	s := metrics.Summary{BestEpoch: best.Epoch}
	for _, e := range r.gpuChecks {
		findings.Add(e)
	}
	for _, v := range r.validations {
		findings.Add(metrics.Event{Validation: &v})
		s.Epochs = v.Epoch
	}
	if len(r.steps) > 0 {
		findings.Add(metrics.Event{Step: &r.steps[len(r.steps)-1]})
	}
	findings.Fill(&s) // sets s.Warnings, one of each kind
	if v := best.Robust; v != nil {
		out = append(out, parseSpans(fmt.Sprintf("%s: %s %% robust top-1 under %s on %s after epoch %d.",
			r.Name, formatPercent(v.Top1), v.Threat(), quantity.Count(v.Images, "held-out training image"), best.Epoch)))
	}
	for _, w := range s.Warnings {
		out = append(out, parseSpans(fmt.Sprintf("%s: warning: %s.", r.Name, r.displayText(w))))
	}
	return out
}

// addRunTable adds a table with one row per run.
func (b *builder) addRunTable() {
	t := Table{Caption: "Validation results at each run's best epoch, in %.", Columns: []Column{
		{"run", false}, {"top-1", true}, {"95 % interval", true}, {"top-5", true}, {"held-out robust top-1", true}, {"train top-1", true},
		{"loss", true}, {"images", true}, {"epoch", true}, {"images/s", true}, {"memory", true}, {"time", true},
	}}
	for i, r := range b.runs {
		duration := "–"
		if s := r.totalSeconds(); s > 0 {
			duration = quantity.FormatSeconds(s)
		}
		memory := "–"
		if m := r.peakMemory(); m > 0 {
			memory = quantity.FormatMemory(m)
		}
		cost := []string{formatRate(r.throughput()), memory, duration}
		t.Rows = append(t.Rows, slices.Concat([]string{r.source.LabelValidation(r.Name)}, r.formatBestEpoch(), cost))
		if b.runs.isMostAccurate(r) {
			t.Best = i + 1
			t.Caption += " By Fisher's exact test, the marked run is more accurate than each of the others."
		}
	}
	b.add(dropEmptyColumns(t))
}

// formatBestEpoch returns the cells of addRunTable that need a validation.
func (r *Run) formatBestEpoch() []string {
	v := r.bestValidation()
	if v == nil {
		return slices.Repeat([]string{"–"}, 8)
	}
	top5 := "–"
	if r.showsTop5() {
		top5 = formatPercent(v.Top5)
	}
	robust := "–"
	if v.Robust != nil {
		robust = formatPercent(v.Robust.Top1)
	}
	return []string{formatPercent(v.Top1), r.bestAccuracy().formatInterval(), top5, robust, formatPercent(r.trainingTop1()),
		result.FormatFloat(float64(v.Loss), 3), fmt.Sprint(v.Images), fmt.Sprintf("%d/%d", v.Epoch, v.Epochs)}
}

// addEvaluationTable adds the accuracies that `mp evaluate` has stored.
func (b *builder) addEvaluationTable() {
	t := Table{Caption: "Results of mp evaluate, in %.",
		Columns: []Column{{"run", false}, {"top-1", true}, {"95 % interval", true}, {"top-5", true}, {"conditions", false}}}
	for _, r := range b.runs {
		for _, m := range r.evaluateResults {
			top5 := "–"
			if m.Top5 != nil && r.showsTop5() {
				top5 = formatPercent(*m.Top5)
			}
			conditions := append([]string{m.describeConditions()}, m.Warnings...)
			t.Rows = append(t.Rows, []string{r.Name, formatPercent(m.Top1), newAccuracy(m.Top1, m.Images).formatInterval(), top5,
				r.displayText(strings.Join(conditions, "; warning: "))})
		}
	}

	t.Rows = slices.CompactFunc(t.Rows, slices.Equal)
	b.addTable(dropEmptyColumns(t))
}

// dropEmptyColumns removes the columns without values, except the first.
func dropEmptyColumns(t Table) Table {
	out := Table{Caption: t.Caption, Best: t.Best, Rows: make([][]string, len(t.Rows))}
	for i, c := range t.Columns {
		hasValue := func(row []string) bool { return row[i] != "–" && row[i] != "" }
		if i > 0 && !slices.ContainsFunc(t.Rows, hasValue) {
			continue
		}
		out.Columns = append(out.Columns, c)
		for j, row := range t.Rows {
			out.Rows[j] = append(out.Rows[j], row[i])
		}
	}
	return out
}
