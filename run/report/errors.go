package report

import (
	"cmp"
	"fmt"
	"strings"

	"mp/internal/chart"
	"mp/internal/fonts"
	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/run/checkpoint"
	"mp/run/result"
)

// addErrorAnalysis adds the section on misclassifications. A comparison has one row per run.
func (b *builder) addErrorAnalysis() {
	b.startSection(2, "mistakes", "Error analysis")
	t := Table{Caption: "Errors of each run, in %. The report of a single run has its confusion matrix and misclassified images.",
		Columns: []Column{{"run", false}, {"top-1", true}, {"balanced accuracy", true}, {"macro F1", true},
			{"lowest recall", false}, {"most confused (images)", false}, {"evaluated on", false}}}
	for _, r := range b.runs {
		switch {
		case r.evaluation == nil:
			b.addMissing(r, "No confusion matrix or confused pairs: run `%s` on a machine that has the dataset, without "+
				"`--no-compute`; `--data DIR` sets its location.", shell.Command("mp report {}", r.displayDir()))
		case b.runs.isComparison():
			t.Rows = append(t.Rows, r.summarizeErrors())
		default:
			b.addErrorDetails(r)
		}
	}
	b.addTable(t)
}

func (r *Run) summarizeErrors() []string {
	const maxListed = 2
	e := r.evaluation
	counts := e.Counts()

	var classes, pairs []string
	ranked := counts.RankByRecall()
	for _, class := range ranked[:min(maxListed, len(ranked))] {
		classes = append(classes, fmt.Sprintf("%s (%d of %d)", displayClass(e.Classes[class]), counts[class].Correct, counts[class].Support))
	}
	for _, p := range e.Pairs[:min(maxListed, len(e.Pairs))] {
		pairs = append(pairs, fmt.Sprintf("%s and %s (%d)", displayClass(e.Classes[p.A]), displayClass(e.Classes[p.B]), p.AsA+p.AsB))
	}
	return []string{r.Name, formatPercent(e.Top1), formatPercent(counts.BalancedAccuracy()), formatPercent(counts.MacroF1()),
		strings.Join(classes, ", "), strings.Join(pairs, ", "), describeImages(e.Source)}
}

func (d *draft) addErrorDetails(r *Run) {
	e := r.evaluation
	counts := e.Counts()
	d.add(paragraphf("The %s on %s: %s, balanced accuracy %s %%, macro F1 %s %%, loss %s.",
		describeWeights(e.Source), describeImages(e.Source), describeAccuracy(e.Top1, e.Top5, e.ShowsTop5()),
		formatPercent(counts.BalancedAccuracy()), formatPercent(counts.MacroF1()), result.FormatFloat(e.Loss, 4)))
	if e.Input != "" {
		d.add(paragraphf("Model input: %s.", e.Input))
	}

	names := lists.Map(e.Classes, displayClass)
	d.addClassTable(r)
	d.add(Plot{Figure: result.ConfusionChart(names, e.Cells), Narrow: len(names) <= chart.MaxCountedClasses,
		Caption: "Confusion matrix: rows are true classes, columns are predicted classes, and " +
			"darker cells are a larger fraction of the row. Correct predictions are on the diagonal."})
	d.addContradictedLabels(r)
	d.addConfusedPairs(r)
}

// maxErrorRows limits the tables of classes and files.
const maxErrorRows = 10

// addClassTable adds the metrics of each class, or of the weakest if there are many.
func (d *draft) addClassTable(r *Run) {
	e := r.evaluation
	counts := e.Counts()
	ranked := counts.RankByRecall()
	t := Table{Caption: "Results by class, in %, lowest recall first.", Columns: []Column{
		{"class", false}, {"images", true}, {"recall", true}, {"precision", true}, {"F1", true}, {"most frequent error", false},
	}}
	if len(ranked) > maxErrorRows {
		t.Caption = fmt.Sprintf("The %d of %d classes with the lowest recall, in %%.", maxErrorRows, len(ranked))
	}
	for _, class := range ranked[:min(maxErrorRows, len(ranked))] {
		c := counts[class]
		confusion := "–"
		if cell := e.LargestError(class); cell.Count > 0 {
			confusion = fmt.Sprintf("%s (%d)", displayClass(e.Classes[cell.Predicted]), cell.Count)
		}
		t.Rows = append(t.Rows, []string{displayClass(e.Classes[class]), fmt.Sprint(c.Support),
			result.FormatFloat(c.Recall(), 1), result.FormatFloat(c.Precision(), 1), result.FormatFloat(c.F1(), 1), confusion})
	}
	d.add(t)
}

// addContradictedLabels adds a table of the files whose label the model most confidently contradicts.
func (d *draft) addContradictedLabels(r *Run) {
	e := r.evaluation
	if len(e.Contradicted) == 0 {
		return
	}

	t := Table{Caption: "The " + imageNoun(e.Source) + "s whose label is most confidently contradicted; check these labels first.",
		Columns: []Column{{"file", false}, {"label", false}, {"predicted", false}, {"probability", true}}}
	for _, m := range e.Contradicted[:min(maxErrorRows, len(e.Contradicted))] {
		t.Rows = append(t.Rows, []string{fonts.EmbedInLTR(r.displayText(m.Name)), displayClass(e.Classes[m.Label]),
			displayClass(e.Classes[m.Predicted]), result.FormatFloat(100*m.Confidence, 1) + " %"})
	}
	d.add(t, paragraphf("`%s` shows these images, and `mp mistakes` lists those of every split.", shell.Command("mp ui {}", r.displayDir())))
}

// addConfusedPairs adds the most confused pairs of classes, with example images.
func (d *draft) addConfusedPairs(r *Run) {
	e := r.evaluation
	if len(e.Pairs) == 0 {
		d.add(paragraphf("No two classes are confused."))
		return
	}
	t := Table{Caption: "Most confused class pairs: the images of one that are predicted as the other.",
		Columns: []Column{{"class A", false}, {"class B", false}, {"A as B", true}, {"B as A", true}, {"total", true}}}
	for _, p := range e.Pairs {
		t.Rows = append(t.Rows, []string{displayClass(e.Classes[p.A]), displayClass(e.Classes[p.B]),
			fmt.Sprint(p.AsB), fmt.Sprint(p.AsA), fmt.Sprint(p.AsB + p.AsA)})
	}
	d.add(t)

	g := Gallery{Columns: 6, Caption: "The most confident errors for these pairs. Each image is labelled with its true class, the " +
		"predicted class with its probability, and its file."}
	for _, p := range e.Pairs {
		for _, m := range p.Images[:min(2, len(p.Images))] {
			truth := displayClass(e.Classes[m.Label])
			predicted := displayClass(e.Classes[m.Predicted])
			if img, ok := r.loadResultImage(m.File, fmt.Sprintf("An image of %s classified as %s", truth, predicted)); ok {
				g.Tiles = append(g.Tiles, Tile{img, truth, describePrediction(predicted, m.Confidence), displayFile(m.Name)})
			}
		}
	}
	d.addGallery(g)
}

// describeWeights names the weights, as in "best checkpoint".
func describeWeights(s result.Source) string {
	if s.Averaged {
		return cmp.Or(s.Weights, checkpoint.WeightsBest) + " checkpoint's EMA"
	}
	return cmp.Or(s.Weights, checkpoint.WeightsBest) + " checkpoint"
}

// imageNoun names an image of the split, as in "validation image".
func imageNoun(s result.Source) string {
	return map[string]string{"": "validation ", "val": "validation ", "train": "training ", "test": "test "}[s.Split] + "image"
}

// describeImages describes the images, as in "500 validation images at 32 px".
func describeImages(s result.Source) string {
	text := quantity.Count(s.Images, imageNoun(s))
	if s.Split == "all" {
		text += " of all splits"
	}
	if s.Size != 0 {
		text += fmt.Sprintf(" at %d px", s.Size)
	}
	return text
}
