package report

import (
	"cmp"
	"fmt"
	"slices"
)

// mistakes is the chapter on what is taken for what.
func (b *builder) mistakes() {
	b.section(2, "mistakes", "Error analysis")
	for _, r := range b.runs {
		e := r.evaluation
		b.part(r, "mistakes")
		if e == nil {
			b.lacks(r, "No confusion matrix or confused pairs: run `mp report %s` on a machine that has the dataset, without `--no-compute`; `--data DIR` sets "+
				"its location.", r.place())
			continue
		}
		b.add(prose("The %s on %s: top-1 %s %%, top-5 %s %%, loss %s.", e.checkpoint(), e.images(), percent(e.Top1), percent(e.Top5), figure(e.Loss, 4)))
		if e.Input != "" {
			b.add(prose("Model input: %s.", e.Input))
		}
		var names []string
		for _, c := range e.Classes {
			names = append(names, spoken(c))
		}
		b.classTable(r)
		b.add(Plot{Figure: ConfusionChart(names, e.Cells), Caption: "Confusion matrix" + b.of(r) + ": rows are true classes, columns are predicted classes, and " +
			"darker cells are a larger fraction of the row. Correct predictions are on the diagonal."})
		b.pairs(r)
	}
}

// classTable sets the classes it knows best beside those it knows least.
func (b *builder) classTable(r *Run) {
	e := r.evaluation
	type class struct {
		i      int
		recall float64
	}
	var known []class
	for i, v := range e.recall() {
		if v >= 0 {
			known = append(known, class{i, v})
		}
	}
	slices.SortStableFunc(known, func(a, b class) int { return cmp.Compare(b.recall, a.recall) })
	n := min(8, len(known)/2)
	if n == 0 {
		return
	}
	instead := func(i int) string {
		best, at := 0, -1
		for _, c := range e.Cells {
			if c.True == i && c.Said != i && c.Count > best {
				best, at = c.Count, c.Said
			}
		}
		if at < 0 {
			return "–"
		}
		return fmt.Sprintf("%s (%d)", spoken(e.Classes[at]), best)
	}
	t := Table{Caption: "Classes with the highest and lowest accuracy" + b.of(r) + " (%), and the most frequent wrong prediction for the latter.",
		Columns: []Column{{"best classes", false}, {"top-1", true}, {"worst classes", false}, {"top-1", true}, {"confused with", false}}}
	for i := range n {
		most, least := known[i], known[len(known)-1-i]
		t.Rows = append(t.Rows, []string{spoken(e.Classes[most.i]), figure(most.recall, 0), spoken(e.Classes[least.i]), figure(least.recall, 0), instead(least.i)})
	}
	b.add(t)
}

// pairs shows the pairs of classes that are confused most, with images.
func (b *builder) pairs(r *Run) {
	e := r.evaluation
	if len(e.Pairs) == 0 {
		b.add(prose("No two classes are confused."))
		return
	}
	t := Table{Caption: "Most confused class pairs" + b.of(r) + ", in numbers of images.", Columns: []Column{{"class A", false}, {"class B", false}, {"A predicted as B", true}, {"B predicted as A", true}, {"total", true}}}
	for _, p := range e.Pairs {
		t.Rows = append(t.Rows, []string{spoken(e.Classes[p.A]), spoken(e.Classes[p.B]), fmt.Sprint(p.AsB), fmt.Sprint(p.AsA), fmt.Sprint(p.AsB + p.AsA)})
	}
	b.add(t)
	g := Gallery{Columns: 6, Caption: "The most confident errors for these pairs" + b.of(r) + ". Each image is labelled with its true class, the " +
		"predicted class and its probability."}
	for _, p := range e.Pairs {
		for _, m := range p.Pictures {
			truth, said := spoken(e.Classes[m.True]), spoken(e.Classes[m.Said])
			if picture, ok := r.computedImage(m.File, fmt.Sprintf("An image of %s classified as %s", truth, said)); ok {
				g.Tiles = append(g.Tiles, Tile{picture, truth, fmt.Sprintf("predicted %s, %.0f %%", said, 100*m.Sure)})
			}
		}
	}
	if len(g.Tiles) > 0 {
		b.add(g)
	}
}
