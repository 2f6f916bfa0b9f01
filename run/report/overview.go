package report

import (
	"fmt"
	"math"
	"path/filepath"

	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/result"
)

// addSummary sets the title and adds the first section, with the main results.
func (b *builder) addSummary() {
	b.startSection(2, "in-short", "Summary")
	if b.isComparison() {
		b.doc.Title = fmt.Sprintf("%d runs compared", len(b.runs))
		var names []string
		for _, r := range b.runs {
			names = append(names, r.Name)
		}
		b.doc.Subtitle = joinWithAnd(names)
	} else {
		r := b.runs[0]
		b.doc.Title = r.Name
		b.doc.Subtitle = describeRun(r)
	}
	b.addKeyMetrics()
	var l List
	for _, r := range b.runs {
		l.Items = append(l.Items, b.findings(r)...)
	}
	if len(l.Items) > 0 {
		b.add(l)
	}
	if b.isComparison() {
		b.addRunTable()
	}
}

// describeRun returns a one-line description of a run.
func describeRun(r *Run) string {
	text := r.option("model")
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

// addKeyMetrics adds the main results of the best run, after any warnings about them.
func (b *builder) addKeyMetrics() {
	r := b.bestRun()
	if r == nil {
		return
	}
	v := r.bestValidation()
	suffix := ""
	if b.isComparison() {
		suffix = ", " + r.Name
	}
	if r.headline != "" {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{"Overfitted", "", r.headline + suffix})
	}
	if len(v.Warnings) > 0 {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{"Unreliable", "", metrics.WarningKind(v.Warnings[0]) + suffix})
	}
	if v.Robust != nil {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{formatPercent(v.Robust.Top1), "%", "held-out top-1 under " + v.Robust.Threat() + suffix})
	}
	b.doc.Keys = append(b.doc.Keys, KeyMetric{formatPercent(v.Top1), "%", "best validation top-1" + suffix})
	if r.showsTop5() {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{formatPercent(v.Top5), "%", "top-5 at that epoch"})
	}
	if b.isComparison() {
		return
	}
	b.doc.Keys = append(b.doc.Keys, KeyMetric{fmt.Sprint(v.Epoch), fmt.Sprintf("of %d", v.Epochs), "best epoch"})
	if s := r.totalSeconds(); s > 0 {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{formatSeconds(s), "", "training and validation"})
	}
	if r.evaluation != nil {
		b.doc.Keys = append(b.doc.Keys, KeyMetric{result.FormatFloat(float64(r.evaluation.Parameters)/1e6, 2), "million", "parameters"})
	}
}

// bestRun returns the run with the highest top-1, or nil.
func (b *builder) bestRun() *Run {
	var out *Run
	for _, r := range b.runs {
		if r.bestValidation() != nil && (out == nil || r.bestValidation().Top1 > out.bestValidation().Top1) {
			out = r
		}
	}
	return out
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
	text := fmt.Sprintf("%s: %s on %s after epoch %d of %d",
		r.Name, describeAccuracy(v.Top1, v.Top5, r.showsTop5()), formatCount(v.Images, "validation image"), v.Epoch, v.Epochs)
	text += fmt.Sprintf(" (± %s, one standard error).", result.FormatFloat(result.StandardError(v.Top1, v.Images), 2))
	if last := r.validations[len(r.validations)-1]; last.Epoch < last.Epochs {
		text += fmt.Sprintf(" The run has completed %d of %d epochs.", r.epochsDone, last.Epochs)
	} else if e := r.lastEpoch(); e != nil && last.Update == e.Update && r.headline == "" {
		gap := e.Top1 - last.Top1
		switch {
		case gap > 5:
			text += fmt.Sprintf(" Final training accuracy is %s points above validation accuracy: the model overfits.", result.FormatFloat(gap, 1))
		case gap < -5:
			text += fmt.Sprintf(" Final training accuracy, on augmented images, is %s points below validation accuracy: the model "+
				"does not overfit.", result.FormatFloat(-gap, 1))
		default:
			text += " Final training and validation accuracy are within five points of each other."
		}
	}
	out := append(r.robustFindings(v), parseSpans(text))
	if r.headline != "" {
		out = append([][]Span{parseSpans(fmt.Sprintf("%s: %s, and lost almost all of its robustness.", r.Name, r.headline))}, out...)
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
	if text := describeWeakestClass(e); text != "" {
		if b.isComparison() {
			text = r.Name + ": " + text
		}
		out = append(out, []Span{{Text: text}})
	}
	for _, w := range e.Warnings {
		out = append(out, []Span{{Text: r.Name + ": warning: " + w + "."}})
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

// robustFindings returns the robust accuracy of a run's best validation, and the warnings of the GPU check and of its
// best and last validations.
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
	findings.Fill(&s) // sets s.Warnings, one of each kind
	if v := best.Robust; v != nil {
		out = append(out, parseSpans(fmt.Sprintf("%s: %s %% robust top-1 under %s on %s after epoch %d.",
			r.Name, formatPercent(v.Top1), v.Threat(), formatCount(v.Images, "held-out training image"), best.Epoch)))
	}
	for _, w := range s.Warnings {
		out = append(out, parseSpans(fmt.Sprintf("%s: warning: %s.", r.Name, w)))
	}
	return out
}

// lastEpoch returns the update and training accuracy of the last logged epoch, or nil.
func (r *Run) lastEpoch() *lastEpoch {
	if n := len(r.epochs); n > 0 {
		return &lastEpoch{r.epochs[n-1].Update, r.epochs[n-1].Top1}
	}
	return nil
}

// lastEpoch holds the training accuracy of a run's last logged epoch.
type lastEpoch struct {
	Update int
	Top1   float64
}

// addRunTable adds a table with one row per run.
func (b *builder) addRunTable() {
	t := Table{Caption: "Validation results at each run's best epoch.", Columns: []Column{
		{"run", false}, {"model", false}, {"conv", false}, {"epochs", true}, {"best", true}, {"top-1", true}, {"top-5", true},
		{"loss", true}, {"held-out robust top-1", true}, {"images/s", true}, {"memory", true}, {"time", true},
	}}
	for i, r := range b.runs {
		row := []string{r.Name, r.option("model"), r.option("conv"), r.option("epochs"), "–", "–",
			"–", "–", "–", formatRate(r.throughput()), formatMiB(r.peakMemory()), "–"}
		if v := r.bestValidation(); v != nil {
			row[4], row[5], row[6], row[7] = fmt.Sprint(v.Epoch), formatPercent(v.Top1), formatPercent(v.Top5), result.FormatFloat(float64(v.Loss), 3)
			if v.Robust != nil {
				row[8] = formatPercent(v.Robust.Top1)
			}
		}
		if !r.showsTop5() {
			row[6] = "–"
		}
		if s := r.totalSeconds(); s > 0 {
			row[11] = formatSeconds(s)
		}
		if r == b.bestRun() {
			t.Best = i + 1
		}
		t.Rows = append(t.Rows, row)
	}
	b.add(dropEmptyColumns(t))
}

// dropEmptyColumns removes the columns without values, except the first.
func dropEmptyColumns(t Table) Table {
	out := Table{Caption: t.Caption, Best: t.Best, Rows: make([][]string, len(t.Rows))}
	for i, c := range t.Columns {
		known := i == 0
		for _, row := range t.Rows {
			known = known || row[i] != "–" && row[i] != ""
		}
		if !known {
			continue
		}
		out.Columns = append(out.Columns, c)
		for j, row := range t.Rows {
			out.Rows[j] = append(out.Rows[j], row[i])
		}
	}
	return out
}
