package report

import (
	"fmt"
	"math"

	"mp/internal/chart"
	"mp/internal/shell"
	"mp/run/result"
)

// The custom convolution (--conv own) is mp's im2col implementation. The library convolution (--conv library) is
// libtorch's.

// addConvolutionComparison adds the section that compares the custom convolution with the library's. It adds
// nothing unless one model was trained with both.
func (b *builder) addConvolutionComparison() {
	custom, library := b.convolutionPair()
	if custom == nil {
		return
	}
	b.startSection(2, "convolution", "Custom convolution compared with the library convolution")
	if custom.bestValidation() == nil || library.bestValidation() == nil {
		b.addMissing(nil, "%s and %s cannot be compared: a validation is missing.", custom.Name, library.Name)
		return
	}
	b.addComparisonTable(custom, library)
	b.addConfounders(custom, library, "conv") // lists the other options that differ
	loss := chart.Lines{XLabel: "update", YLabel: "training loss", IntegerX: true}
	for _, r := range []*Run{library, custom} { // the custom curve is dashed and on top, so both are visible where they coincide
		c := chart.Curve{Name: r.option("conv"), Color: b.runColor(r), Dashed: r == custom}
		for _, s := range r.steps {
			c.Points = append(c.Points, [2]float64{float64(s.Update), float64(s.Loss)})
		}
		loss.Curves = append(loss.Curves, c)
	}
	b.addPlot("Training loss with the custom convolution (dashed) and the library convolution, at the same updates.", loss)
	b.add(b.describeLossDivergence(custom, library))
	b.addLayerTimings(custom, library)
	b.addConvolutionAnalysis(custom, library)
}

// convolutionPair returns the two runs of one model that differ in --conv and in the fewest other options. Both
// are nil if there is no such pair.
func (b *builder) convolutionPair() (custom, library *Run) {
	fewest := math.MaxInt
	for _, x := range b.runs {
		for _, y := range b.runs {
			if x.option("conv") != "own" || y.option("conv") != "library" || x.option("model") != y.option("model") {
				continue
			}
			differ := 0
			for _, name := range b.optionNames() {
				if x.option(name) != y.option(name) {
					differ++
				}
			}
			if differ < fewest {
				custom, library, fewest = x, y, differ
			}
		}
	}
	return custom, library
}

// describeLossDivergence states how far the losses of the two runs diverge. The convolutions differ
// only in summation order.
func (b *builder) describeLossDivergence(custom, library *Run) Block {
	libraryLoss := map[int]float64{}
	for _, s := range library.steps {
		libraryLoss[s.Update] = float64(s.Loss)
	}
	const tolerance = .01
	first, largest, divergesAt, compared := math.NaN(), 0., 0, 0
	for _, s := range custom.steps {
		other, ok := libraryLoss[s.Update]
		if !ok || math.IsNaN(other) || math.IsNaN(float64(s.Loss)) {
			continue
		}
		gap := math.Abs(float64(s.Loss)-other) / math.Abs(other)
		if compared++; compared == 1 {
			first = gap
		}
		largest = max(largest, gap)
		if gap > tolerance && divergesAt == 0 {
			divergesAt = s.Update
		}
	}
	if compared == 0 {
		return paragraphf("The two runs have no logged update in common, so their losses cannot be compared.")
	}
	text := fmt.Sprintf("Over %s that both runs logged, the relative difference in loss is %.2g at first and %.2g at most",
		formatCount(compared, "update"), first, largest)
	if divergesAt == 0 {
		return paragraphf("%s: the curves agree within 1 %%.", text)
	}
	return paragraphf("%s; from update %d on it exceeds 1 %%. The two implementations sum in a different order, so they round "+
		"differently, and training amplifies small differences.", text, divergesAt)
}

// addLayerTimings adds the results of `mp bench conv`.
func (b *builder) addLayerTimings(custom, library *Run) {
	rows := custom.benchRows
	if len(rows) == 0 {
		rows = library.benchRows
	}
	if len(rows) == 0 {
		b.addMissing(nil, "No per-layer timings: run `%s` on an idle machine.",
			shell.Command("mp bench conv --json > {}", custom.resultPath(result.BenchConvFile)))
		return
	}
	t := Table{Caption: "Per-layer timings from mp bench conv: the custom convolution compared with the library convolution.",
		Columns: []Column{{"benchmark", false}, {"value", true}, {"unit", false}, {"ratio", true}, {"baseline", false}}}
	for _, r := range rows {
		ratioText := "–"
		if r.Ratio != 0 {
			ratioText = result.FormatFloat(r.Ratio, 2) + " ×"
		}
		t.Rows = append(t.Rows, []string{r.Name, fmt.Sprintf("%.4g", r.Value), r.Unit, ratioText, r.Baseline})
	}
	b.add(t)
}

// addConvolutionAnalysis explains the differences in speed, memory and loss.
func (b *builder) addConvolutionAnalysis(custom, library *Run) {
	b.add(Heading{"Causes"})
	var l List
	if u, v := custom.throughput(), library.throughput(); u > 0 && v > 0 {
		l.Items = append(l.Items, parseSpans(fmt.Sprintf("Speed, %s: both reduce to matrix products of the same size. The custom "+
			"convolution first unfolds image patches into columns (im2col), in chunks that fit the CPU cache or one GPU launch, "+
			"and folds the gradient back; 1×1 convolutions need neither step. The library selects one of several algorithms for "+
			"each shape. The two runs were timed separately, so `mp bench conv`, which interleaves both, is more reliable.", formatRatio(u, v))))
	}
	if u, v := custom.peakMemory(), library.peakMemory(); u > 0 && v > 0 {
		l.Items = append(l.Items, parseSpans(fmt.Sprintf("Memory, %s: like the library, the custom convolution saves the input and "+
			"weights for the backward pass; it recomputes the patches one chunk at a time. Unfolding the whole batch at once would "+
			"need 12 times the size of the input in SimpleNet's first layer alone.", formatRatio(float64(u), float64(v)))))
	}
	l.Items = append(l.Items, parseSpans("Loss: both compute the same function and gradients up to rounding, from the same initial "+
		"weights and batches; see the largest difference above."))
	b.add(l)
	b.addCourseReference("For comparison, the course's reference program on a T4 at batch size 256 uses 4,881 to 6,574 MiB and 107 to " +
		"566 s per epoch with its custom convolution, and 3,113 MiB and 105 to 155 s without it.")
}
