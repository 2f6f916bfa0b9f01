package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"mp/internal/chart"
	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// The custom convolution (--conv own) is mp's im2col implementation. The library convolution (--conv library) is
// libtorch's.

func (r *Run) hasCustomConvolution() bool { return r.option("conv") == job.ConvOwn }

// addConvolutionSection adds the check and the benchmark of the custom convolution, and compares a run that uses it
// with one that does not.
func (b *builder) addConvolutionSection() {
	var results []result.Convolution
	for _, r := range b.runs {
		results = append(results, r.convolutions...)
	}
	custom, library := b.runs.convolutionPair()
	if custom == nil && b.runs.isCourseWork() {
		custom = b.runs.bestWhere((*Run).hasCustomConvolution)
	}
	if custom == nil && len(results) == 0 {
		return
	}

	b.startSection(2, sectionConvolution, "Custom convolution compared with the library convolution")
	b.add(paragraphf("The custom convolution unfolds image patches into columns (im2col), multiplies them by the weights, and " +
		"folds the gradient back. It works in chunks that fit the CPU cache or one GPU launch, and recomputes the patches in the " +
		"backward pass instead of storing them. The library selects one of several algorithms for each shape."))
	if library != nil {
		b.addConvolutionComparison(custom, library)
	}

	for _, c := range results {
		b.addConvolutionChecks(c)
		b.addLayerTimings(c)
	}

	if custom == nil {
		return
	}
	command := shell.Command("mp bench conv {}", custom.displayDir())
	if !slices.ContainsFunc(results, func(c result.Convolution) bool { return len(c.Checks) > 0 }) {
		b.addMissing(nil, "No check of the custom convolution: run `%s`.", command)
	}
	if !slices.ContainsFunc(results, func(c result.Convolution) bool { return len(c.Rows) > 0 }) {
		b.addMissing(nil, "No per-layer timings: run `%s` on an idle machine.", command)
	}
}

// addConvolutionComparison compares the memory, speed and loss of two runs.
func (b *builder) addConvolutionComparison(custom, library *Run) {
	if custom.bestValidation() == nil || library.bestValidation() == nil {
		b.addMissing(nil, "%s and %s cannot be compared: a validation is missing.", custom.Name, library.Name)
		return
	}
	b.addComparisonTable(custom, library)
	b.addConfounders(custom, library, "conv")

	loss := chart.Lines{XLabel: "update", YLabel: "training loss", IntegerX: true, Height: 200}
	for _, r := range []*Run{library, custom} { // the custom curve is dashed and on top, so both are visible where they coincide
		c := chart.Curve{Name: r.option("conv"), Color: b.runs.colorOf(r), Dashed: r == custom}
		c.Points = lists.Map(r.steps, func(s metrics.Step) [2]float64 { return [2]float64{float64(s.Update), float64(s.Loss)} })
		loss.Curves = append(loss.Curves, c)
	}
	b.addPlot("Training loss with the custom convolution (dashed) and the library convolution, at the same updates.", loss)
	b.add(describeLossDivergence(custom, library))
	b.addCourseReference("For comparison, the course's reference program on a T4 at batch size 256 uses 4,881 to 6,574 MiB and 107 to " +
		"566 s per epoch with its custom convolution, and 3,113 MiB and 105 to 155 s without it.")
}

// addConvolutionChecks adds the errors of each shape or, if there are many, of those with the largest.
func (b *builder) addConvolutionChecks(c result.Convolution) {
	if len(c.Checks) == 0 {
		return
	}
	failed := c.CountFailed()
	if failed > 0 {
		b.warnings = append(b.warnings, fmt.Sprintf("The custom convolution fails its check for %s.", quantity.Count(failed, "shape")))
	}

	t := Table{
		Caption: fmt.Sprintf("%d of %d shapes pass the check, with a tolerance of %g. Each cell has the largest relative error against the "+
			"library / against the defining sum or numerical gradients. A shape is channels, kernel size, stride, padding and input size.",
			len(c.Checks)-failed, len(c.Checks), c.Checks[0].Tolerance),
		Columns: []Column{{"shape", false}, {"result", false}, {"output", true}, {"input gradient", true}, {"weight gradient", true}, {"bias gradient", true}},
	}
	const maxRows = 16
	checks := slices.Clone(c.Checks)
	if len(checks) > maxRows {
		largest := func(check result.ConvCheck) float64 { return max(check.Library.Max(), check.Numerical.Max()) }
		slices.SortStableFunc(checks, func(x, y result.ConvCheck) int { return cmp.Compare(largest(y), largest(x)) })
		checks = checks[:maxRows]
		t.Caption += fmt.Sprintf(" These %d have the largest errors.", maxRows)
	}

	t.Rows = lists.Map(checks, formatCheck)
	b.add(t)
}

func formatCheck(c result.ConvCheck) []string {
	outcome := "FAILED"
	if c.Passed {
		outcome = "passed"
	}
	format := func(library, numerical float64) string { return fmt.Sprintf("%.1g / %.1g", library, numerical) }
	return []string{
		c.ConvShape.String(),
		outcome,
		format(c.Library.Output, c.Numerical.Output),
		format(c.Library.InputGrad, c.Numerical.InputGrad),
		format(c.Library.WeightGrad, c.Numerical.WeightGrad),
		format(c.Library.BiasGrad, c.Numerical.BiasGrad),
	}
}

// convolutionPair returns the two runs of one model that differ in --conv and in the fewest other options. Both
// are nil if there is no such pair.
func (rs runSet) convolutionPair() (custom, library *Run) {
	fewest := math.MaxInt
	for _, x := range rs {
		for _, y := range rs {
			if x.option("conv") != "own" || y.option("conv") != "library" || x.option("model") != y.option("model") {
				continue
			}
			differ := len(listDifferences(x, y))
			if differ <= fewest {
				custom = x
				library = y
				fewest = differ
			}
		}
	}
	return custom, library
}

// describeLossDivergence states how far the losses of the two runs diverge.
func describeLossDivergence(custom, library *Run) Block {
	libraryLoss := map[int]float64{}
	for _, s := range library.steps {
		libraryLoss[s.Update] = float64(s.Loss)
	}

	const tolerance = .01
	first := math.NaN()
	largest := 0.
	divergesAt := 0
	compared := 0
	for _, s := range custom.steps {
		other, ok := libraryLoss[s.Update]
		if !ok || math.IsNaN(other) || math.IsNaN(float64(s.Loss)) {
			continue
		}
		gap := math.Abs(float64(s.Loss)-other) / math.Abs(other)
		compared++
		if compared == 1 {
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
		quantity.Count(compared, "update"), first, largest)
	if divergesAt == 0 {
		return paragraphf("%s.", text)
	}
	return paragraphf("%s; from update %d on it exceeds 1 %%.", text, divergesAt)
}

// addLayerTimings adds the benchmark of `mp bench conv`.
func (d *draft) addLayerTimings(c result.Convolution) {
	if len(c.Rows) == 0 {
		return
	}

	t := Table{Caption: "Time and memory of the custom convolution compared with the library's (" + cmp.Or(c.Setup, "mp bench conv") + ").",
		Columns: []Column{{"benchmark", false}, {"value", true}, {"unit", false}, {"ratio", true}, {"baseline", false}}}
	for _, r := range c.Rows {
		ratioText := "–"
		if r.Ratio != 0 {
			ratioText = result.FormatFloat(r.Ratio, 2) + " ×"
		}
		t.Rows = append(t.Rows, []string{r.Name, fmt.Sprintf("%.4g", r.Value), r.Unit, ratioText, r.Baseline})
	}
	d.add(t)
}
