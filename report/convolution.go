package report

import (
	"fmt"
	"math"

	"mp/checkpoint"
	"mp/report/chart"
)

// convolutions is the chapter on our own convolution beside the library's.
func (b *builder) convolutions() {
	own, library := b.convolutionPair()
	if own == nil {
		return
	}
	b.section(2, "convolution", "Custom convolution compared with the library convolution")
	if own.best() == nil || library.best() == nil {
		b.lacks(nil, "%s and %s cannot be compared: a validation is missing.", own.Name, library.Name)
		return
	}
	b.besideTable(own, library)
	b.caution(own, library, "conv")
	loss := chart.Lines{XLabel: "update", YLabel: "training loss", WholeX: true}
	for _, r := range []*Run{library, own} { // ours on top, dashed: both are seen where they are one
		c := chart.Curve{Name: r.option("conv"), Ink: b.ink(r), Dashed: r == own}
		for _, s := range r.steps {
			c.Points = append(c.Points, [2]float64{float64(s.Update), float64(s.Loss)})
		}
		loss.Curves = append(loss.Curves, c)
	}
	b.plot("Training loss with the custom convolution (dashed) and the library convolution, at the same updates.", loss)
	b.add(b.parting(own, library))
	b.layers(own, library)
	b.causes(own, library)
}

// convolutionPair finds two runs of a model that differ in --conv, and of several such pairs the one that differs least in
// everything else.
func (b *builder) convolutionPair() (own, library *Run) {
	fewest := math.MaxInt
	for _, x := range b.runs {
		for _, y := range b.runs {
			if x.option("conv") != "own" || y.option("conv") != "library" || x.option("model") != y.option("model") {
				continue
			}
			differ := 0
			for _, name := range b.names() {
				if x.option(name) != y.option(name) {
					differ++
				}
			}
			if differ < fewest {
				own, library, fewest = x, y, differ
			}
		}
	}
	return own, library
}

// parting says how alike the losses are: both convolutions compute the same sums in another order.
func (b *builder) parting(own, library *Run) Block {
	at := map[int]float64{}
	for _, s := range library.steps {
		at[s.Update] = float64(s.Loss)
	}
	const apart = .01
	first, most, parts, compared := math.NaN(), 0., 0, 0
	for _, s := range own.steps {
		other, ok := at[s.Update]
		if !ok || math.IsNaN(other) || math.IsNaN(float64(s.Loss)) {
			continue
		}
		gap := math.Abs(float64(s.Loss)-other) / math.Abs(other)
		if compared++; compared == 1 {
			first = gap
		}
		most = max(most, gap)
		if gap > apart && parts == 0 {
			parts = s.Update
		}
	}
	if compared == 0 {
		return prose("The two runs have no logged update in common, so their losses cannot be compared.")
	}
	text := fmt.Sprintf("Over %s that both runs logged, the relative difference in loss is %.2g at first and %.2g at most", count(compared, "update"), first, most)
	if parts == 0 {
		return prose("%s: the curves agree within 1 %%.", text)
	}
	return prose("%s; from update %d on it exceeds 1 %%. The two implementations sum in a different order, so they round differently, and training amplifies small differences.", text, parts)
}

// layers is what `mp bench conv` measured.
func (b *builder) layers(own, library *Run) {
	rows := own.bench
	if len(rows) == 0 {
		rows = library.bench
	}
	if len(rows) == 0 {
		b.lacks(nil, "No per-layer timings: run `mp bench conv --json > %s/%s/%s` on an idle machine.", own.place(), checkpoint.ReportFolder, BenchConvFile)
		return
	}
	t := Table{Caption: "Per-layer timings from mp bench conv: the custom convolution compared with the library convolution.", Columns: []Column{{"benchmark", false}, {"value", true}, {"unit", false}, {"ratio", true}, {"baseline", false}}}
	for _, r := range rows {
		beside := "–"
		if r.Ratio != 0 {
			beside = figure(r.Ratio, 2) + " ×"
		}
		t.Rows = append(t.Rows, []string{r.Name, fmt.Sprintf("%.4g", r.Value), r.Unit, beside, r.Peer})
	}
	b.add(t)
}

// causes says what explains the figures, each with the figure that it explains.
func (b *builder) causes(own, library *Run) {
	b.add(Heading{"Causes"})
	var l List
	if u, v := own.speed(), library.speed(); u > 0 && v > 0 {
		l.Items = append(l.Items, spans(fmt.Sprintf("Speed, %s: both reduce to matrix products of the same size. The custom convolution first unfolds image "+
			"patches into columns (im2col), in chunks that fit the CPU cache or one GPU launch, and folds the gradient back; 1×1 convolutions need "+
			"neither step. The library selects one of several algorithms for each shape. The two runs were timed separately, so `mp bench conv`, which "+
			"interleaves both, is more reliable.", ratio(u, v))))
	}
	if u, v := own.memory(), library.memory(); u > 0 && v > 0 {
		l.Items = append(l.Items, spans(fmt.Sprintf("Memory, %s: like the library, the custom convolution saves the input and weights for the backward pass; it "+
			"recomputes the patches one chunk at a time. Unfolding the whole batch at once would need 12 times the size of the input in SimpleNet's "+
			"first layer alone.", ratio(float64(u), float64(v)))))
	}
	l.Items = append(l.Items, spans("Loss: both compute the same function and gradients up to rounding, from the same initial weights and batches; see the "+
		"largest difference above."),
		spans("For comparison, the course's reference program on a T4 at batch size 256 uses 4,881 to 6,574 MiB and 107 to 566 s per epoch with its custom "+
			"convolution, and 3,113 MiB and 105 to 155 s without it."))
	b.add(l)
}
