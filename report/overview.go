package report

import (
	"fmt"
	"math"

	"mp/checkpoint"
	"mp/metrics"
)

// inShort is the first chapter: what came out.
func (b *builder) inShort() {
	b.section(2, "in-short", "Summary")
	if b.several() {
		b.doc.Title = fmt.Sprintf("%d runs compared", len(b.runs))
		var names []string
		for _, r := range b.runs {
			names = append(names, r.Name)
		}
		b.doc.Subtitle = joined(names)
	} else {
		r := b.runs[0]
		b.doc.Title = r.Name
		b.doc.Subtitle = sentence(r)
	}
	b.keys()
	var l List
	for _, r := range b.runs {
		l.Items = append(l.Items, b.finding(r)...)
	}
	if len(l.Items) > 0 {
		b.add(l)
	}
	if b.several() {
		b.glance()
	}
}

// sentence says in a line what a run is.
func sentence(r *Run) string {
	text := r.option("model")
	if text == "" {
		return "a run with unknown options"
	}
	text += ", "
	if r.option("conv") == "own" {
		text += "custom convolution, "
	}
	if r.adversarial() {
		text += fmt.Sprintf("adversarial training with %s, ", r.option("adversarial"))
	}
	return text + fmt.Sprintf("recipe %s, %s epochs", r.option("recipe"), r.option("epochs"))
}

// keys are the figures in large letters: of the run, or of the best of several.
func (b *builder) keys() {
	r := b.leader()
	if r == nil {
		return
	}
	v := r.best()
	of := ""
	if b.several() {
		of = ", " + r.Name
	}
	if r.headline != "" {
		b.doc.Keys = append(b.doc.Keys, Key{"Overfitted", "", r.headline + of})
	}
	if len(v.Warnings) > 0 {
		b.doc.Keys = append(b.doc.Keys, Key{"Unreliable", "", metrics.WarningKind(v.Warnings[0]) + of})
	}
	if v.Robust != nil {
		b.doc.Keys = append(b.doc.Keys, Key{percent(v.Robust.Top1), "%", "top-1 under " + v.Robust.Threat() + of})
	}
	b.doc.Keys = append(b.doc.Keys, Key{percent(v.Top1), "%", "best validation top-1" + of}, Key{percent(v.Top5), "%", "top-5 at that epoch"})
	if b.several() {
		return
	}
	b.doc.Keys = append(b.doc.Keys, Key{fmt.Sprint(v.Epoch), fmt.Sprintf("of %d", v.Epochs), "best epoch"})
	if s := r.seconds(); s > 0 {
		b.doc.Keys = append(b.doc.Keys, Key{span(s), "", "training and validation"})
	}
	if r.evaluation != nil {
		b.doc.Keys = append(b.doc.Keys, Key{figure(float64(r.evaluation.Parameters)/1e6, 2), "million", "parameters"})
	}
}

// leader is the run with the best top-1.
func (b *builder) leader() *Run {
	var out *Run
	for _, r := range b.runs {
		if r.best() != nil && (out == nil || r.best().Top1 > out.best().Top1) {
			out = r
		}
	}
	return out
}

// finding says in words what the figures of a run show.
func (b *builder) finding(r *Run) [][]Span {
	v := r.best()
	if n := len(r.validations); v == nil && n > 0 && r.adversarial() {
		last := r.validations[n-1]
		return [][]Span{spans(fmt.Sprintf("%s: no best checkpoint yet, because eps has not reached its final value after epoch %d of %d; clean top-1 is %s %%.", r.Name, last.Epoch, last.Epochs, percent(last.Top1)))}
	}
	if v == nil {
		b.missing = append(b.missing, r.Name+": no validation is recorded; the run stopped during its first epoch, or its files were lost.")
		if e := r.evaluation; e != nil {
			return [][]Span{spans(fmt.Sprintf("%s: %s %% top-1 and %s %% top-5 on %s, as evaluated for this report; no validation was recorded during training.", r.Name, percent(e.Top1), percent(e.Top5), e.images()))}
		}
		return [][]Span{spans(fmt.Sprintf("%s: no validation is recorded, so there is no result.", r.Name))}
	}
	text := fmt.Sprintf("%s: %s %% top-1 and %s %% top-5 on %s after epoch %d of %d", r.Name, percent(v.Top1), percent(v.Top5), count(v.Images, "validation image"), v.Epoch, v.Epochs)
	text += fmt.Sprintf(" (± %s, one standard error).", figure(standardError(v.Top1, v.Images), 2))
	if last := r.validations[len(r.validations)-1]; last.Epoch < last.Epochs {
		text += fmt.Sprintf(" The run has completed %d of %d epochs.", last.Epoch, last.Epochs)
	} else if e := r.lastEpoch(); e != nil && last.Update == e.Update && r.headline == "" {
		gap := e.Top1 - last.Top1
		switch {
		case gap > 5:
			text += fmt.Sprintf(" Final training accuracy is %s points above validation accuracy: the model overfits.", figure(gap, 1))
		case gap < -5:
			text += fmt.Sprintf(" Final training accuracy, on augmented images, is %s points below validation accuracy: the model does not overfit.", figure(-gap, 1))
		default:
			text += " Final training and validation accuracy are within five points of each other."
		}
	}
	out := append(r.robustFindings(v), spans(text))
	if r.headline != "" {
		out = append([][]Span{spans(fmt.Sprintf("%s: %s, and lost almost all of its robustness.", r.Name, r.headline))}, out...)
	}
	e := r.evaluation
	if e == nil {
		return out
	}
	if e.Images == v.Images && math.Abs(e.Top1-v.Top1) > .5 || e.Weights == checkpoint.WeightsLast || e.Split != "" && e.Split != "val" {
		out = append(out, spans(fmt.Sprintf("%s: re-evaluated for this report on %s, the %s has %s %% top-1; the training log has %s %%.", r.Name, e.images(), e.checkpoint(), percent(e.Top1), percent(v.Top1))))
	}
	for _, w := range e.Warnings {
		out = append(out, []Span{{Text: r.Name + ": warning: " + w + "."}})
	}
	return out
}

// robustFindings are the robust accuracy of a run's best validation, and the warnings of its best and last ones.
func (r *Run) robustFindings(best *metrics.Validation) (out [][]Span) {
	var findings metrics.Findings
	s := metrics.Summary{BestEpoch: best.Epoch}
	for _, v := range r.validations {
		findings.Add(metrics.Event{Validation: &v})
		s.Epochs = v.Epoch
	}
	findings.Fill(&s)
	if v := best.Robust; v != nil {
		out = append(out, spans(fmt.Sprintf("%s: %s %% robust top-1 under %s on %s after epoch %d.", r.Name, percent(v.Top1), v.Threat(), count(v.Images, "held-out training image"), best.Epoch)))
	}
	for _, w := range s.Warnings {
		out = append(out, spans(fmt.Sprintf("%s: warning: %s.", r.Name, w)))
	}
	return out
}

// standardError is how far, in points, an accuracy measured on so many images lies from that on all images like them.
func standardError(top1 float64, images int) float64 {
	p := top1 / 100
	return 100 * math.Sqrt(p*(1-p)/float64(max(images, 1)))
}

func (r *Run) lastEpoch() *lastEpoch {
	if n := len(r.epochs); n > 0 {
		return &lastEpoch{r.epochs[n-1].Update, r.epochs[n-1].Top1}
	}
	return nil
}

// lastEpoch is the training side of the end of a run.
type lastEpoch struct {
	Update int
	Top1   float64
}

// glance is a table of all runs.
func (b *builder) glance() {
	t := Table{Caption: "Validation results at each run's best epoch.", Columns: []Column{
		{"run", false}, {"model", false}, {"conv", false}, {"epochs", true}, {"best", true}, {"top-1", true}, {"top-5", true}, {"loss", true}, {"robust top-1", true}, {"images/s", true}, {"memory", true}, {"time", true},
	}}
	for i, r := range b.runs {
		row := []string{r.Name, r.option("model"), r.option("conv"), r.option("epochs"), "–", "–", "–", "–", "–", rate(r.speed()), mebibytes(r.memory()), "–"}
		if v := r.best(); v != nil {
			row[4], row[5], row[6], row[7] = fmt.Sprint(v.Epoch), percent(v.Top1), percent(v.Top5), figure(float64(v.Loss), 3)
			if v.Robust != nil {
				row[8] = percent(v.Robust.Top1)
			}
		}
		if s := r.seconds(); s > 0 {
			row[11] = span(s)
		}
		if r == b.leader() {
			t.Best = i + 1
		}
		t.Rows = append(t.Rows, row)
	}
	b.add(dropEmpty(t))
}

// dropEmpty leaves out columns in which nothing is known.
func dropEmpty(t Table) Table {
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
