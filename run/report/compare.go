package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"mp/internal/chart"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// bestRunWhere returns the run with the highest top-1 among those that match, or nil.
func (b *builder) bestRunWhere(match func(*Run) bool) *Run {
	var out *Run
	for _, r := range b.runs {
		if match(r) && (out == nil || r.bestTop1() > out.bestTop1()) {
			out = r
		}
	}
	return out
}

// bestTop1 returns the top-1 of the best validation, or -1 if there is none.
func (r *Run) bestTop1() float64 {
	if v := r.bestValidation(); v != nil {
		return v.Top1
	}
	return -1
}

// standardRunOf returns a predicate for runs without adversarial training whose model matches.
func standardRunOf(match func(job.Model) bool) func(*Run) bool {
	return func(r *Run) bool {
		m := job.FindModel(r.option("model"))
		return m.Name != "" && match(m) && !r.isAdversarial()
	}
}

// hasOrigin returns a predicate for models by who designed them (job.Origin): the course, a publication
// (OriginPublished), or this project or the user (OriginOwn).
func hasOrigin(origins ...job.Origin) func(job.Model) bool {
	return func(m job.Model) bool { return slices.Contains(origins, m.Origin) }
}

// addTransformerComparison adds the section that compares a vision transformer with a convolutional network. It
// uses the best run of each kind, prefers the course's convolutional networks, and adds nothing unless there are
// both.
func (b *builder) addTransformerComparison() {
	vit := b.bestRunWhere(standardRunOf(func(m job.Model) bool { return m.Transformer }))
	cnn := b.bestRunWhere(standardRunOf(func(m job.Model) bool { return !m.Transformer && m.Origin == job.OriginCourse }))
	if cnn == nil {
		cnn = b.bestRunWhere(standardRunOf(func(m job.Model) bool { return !m.Transformer }))
	}
	if vit == nil || cnn == nil {
		return
	}
	b.startSection(2, "transformer", "Vision transformer compared with the convolutional network")
	b.addComparison(vit, cnn)
	b.add(paragraphf("Why they may differ: locality and translation equivariance are built into a convolution, whereas a " +
		"transformer must learn them from data; in return, its global attention blocks see the whole image. These inductive biases " +
		"matter most with short training and small datasets."))
	b.addCourseReference("On all of MiniPlaces, the course's reference programs reach 41.9 to 44.6 % with the transformer in 90 " +
		"epochs, and 43.8 to 44.3 % with SimpleNet in 60.")
}

// addCourseReference quotes results of the course's programs, if the report is course work.
func (b *builder) addCourseReference(text string) {
	if b.isCourseWork() {
		b.add(paragraphf("%s", text))
	}
}

// addCustomModelComparison adds the section that compares the best custom model with the best published
// architecture. It adds nothing unless there are both.
func (b *builder) addCustomModelComparison() {
	custom, published := b.bestRunWhere(standardRunOf(hasOrigin(job.OriginOwn))), b.bestRunWhere(standardRunOf(hasOrigin(job.OriginPublished)))
	if custom == nil || published == nil {
		return
	}
	name := published.option("model")
	if name == job.ModelResNet18 {
		name = "ResNet-18"
	}
	b.startSection(2, "own-design", "Custom model compared with "+name)
	b.addComparison(custom, published)
	for _, r := range []*Run{published, custom} {
		if init := cmp.Or(r.option("pretrained"), r.option("init")); init != "" {
			b.add(paragraphf("%s was initialized from `%s`. Pretraining is not included in the epochs or the time.", r.Name, init))
		}
	}
	b.addCourseReference("On all of MiniPlaces the course's fine-tuned ResNet-18 reaches 52.1 to 53.0 % in 60 epochs.")
}

// comparisonMetric is one row of the table that compares two runs.
type comparisonMetric struct {
	name   string
	value  func(*Run) float64 // NaN if unknown
	format func(float64) string
	diff   func(a, b float64) string
}

func formatRatio(a, b float64) string { return result.FormatFloat(a/b, 2) + " ×" }

// comparisonMetrics returns the rows of the table that compares two runs.
func comparisonMetrics() []comparisonMetric {
	points := func(a, b float64) string { return formatSigned(a-b, 2) }
	best := func(f func(*metrics.Validation) float64) func(*Run) float64 {
		return func(r *Run) float64 {
			if v := r.bestValidation(); v != nil {
				return f(v)
			}
			return math.NaN()
		}
	}
	known := func(f func(*Run) float64) func(*Run) float64 {
		return func(r *Run) float64 {
			if v := f(r); v != 0 {
				return v
			}
			return math.NaN()
		}
	}
	return []comparisonMetric{
		{"best validation top-1, %", best(func(v *metrics.Validation) float64 { return v.Top1 }), formatPercent, points},
		{"top-5 at that epoch, %", best(func(v *metrics.Validation) float64 { return v.Top5 }), formatPercent, points},
		{"validation loss at that epoch", best(func(v *metrics.Validation) float64 { return float64(v.Loss) }),
			func(v float64) string { return result.FormatFloat(v, 4) }, func(a, b float64) string { return formatSigned(a-b, 4) }},
		{"best epoch", best(func(v *metrics.Validation) float64 { return float64(v.Epoch) }),
			func(v float64) string { return result.FormatFloat(v, 0) }, func(a, b float64) string { return formatSigned(a-b, 0) }},
		{"training images per second", known((*Run).throughput), formatRate, formatRatio},
		{"training time per epoch", known((*Run).epochSeconds), formatSeconds, formatRatio},
		{"total time", known((*Run).totalSeconds), formatSeconds, formatRatio},
		{"peak memory", known(func(r *Run) float64 { return float64(r.peakMemory()) }),
			func(v float64) string { return formatMiB(int64(v)) }, formatRatio},
		{"parameters", known(func(r *Run) float64 {
			if r.evaluation == nil {
				return 0
			}
			return float64(r.evaluation.Parameters)
		}), func(v float64) string { return humanize.Comma(int64(v)) }, formatRatio},
	}
}

// addComparison compares two runs by their metrics, curves and per-class accuracy.
func (b *builder) addComparison(x, y *Run) {
	vx, vy := x.bestValidation(), y.bestValidation()
	if vx == nil || vy == nil {
		b.addMissing(nil, "%s and %s cannot be compared: a validation is missing.", x.Name, y.Name)
		return
	}
	b.add(b.describeGap(x, y, vx, vy))
	b.addComparisonTable(x, y)
	b.addConfounders(x, y, "model", "conv")
	byTime := chart.Lines{XLabel: "training and validation time (min)", YLabel: "validation top-1 (%)", FromZero: true}
	byEpoch := chart.Lines{XLabel: "epoch", YLabel: "validation top-1 (%)", FromZero: true, IntegerX: true}
	for _, r := range []*Run{x, y} {
		e, t := chart.Curve{Name: r.Name, Color: b.runColor(r), Dots: true}, chart.Curve{Name: r.Name, Color: b.runColor(r), Dots: true}
		for _, v := range r.validations {
			e.Points = append(e.Points, [2]float64{float64(v.Epoch), v.Top1})
			t.Points = append(t.Points, [2]float64{r.secondsUntil(v.Epoch) / 60, v.Top1})
		}
		byEpoch.Curves, byTime.Curves = append(byEpoch.Curves, e), append(byTime.Curves, t)
	}
	b.addPlot(fmt.Sprintf("%s and %s by epoch.", x.Name, y.Name), byEpoch)
	b.addPlot("The same curves by elapsed time.", byTime)
	b.addClassDifferences(x, y)
}

// describeGap states the difference in top-1 between two runs, and whether it exceeds two standard
// errors.
func (b *builder) describeGap(x, y *Run, vx, vy *metrics.Validation) Paragraph {
	gap := vx.Top1 - vy.Top1
	margin := 2 * math.Hypot(result.StandardError(vx.Top1, vx.Images), result.StandardError(vy.Top1, vy.Images))
	text := fmt.Sprintf("%s reaches %s %% and %s %s %%, a difference of %s points.",
		x.Name, formatPercent(vx.Top1), y.Name, formatPercent(vy.Top1), formatSigned(gap, 2))
	if math.Abs(gap) < margin {
		return paragraphf("%s With %s in the validation set this may be noise: two standard errors are %s points.",
			text, formatCount(vx.Images, "image"), result.FormatFloat(margin, 2))
	}
	return paragraphf("%s This exceeds two standard errors (%s points) for a validation set of this size; other seeds were not tried.",
		text, result.FormatFloat(margin, 2))
}

// addComparisonTable adds a table with both runs' comparisonMetrics and their difference or ratio.
func (b *builder) addComparisonTable(x, y *Run) {
	t := Table{Caption: fmt.Sprintf("%s compared with %s.", x.Name, y.Name),
		Columns: []Column{{"", false}, {x.Name, true}, {y.Name, true}, {"difference or ratio", true}}}
	for _, m := range comparisonMetrics() {
		u, v := m.value(x), m.value(y)
		if math.IsNaN(u) && math.IsNaN(v) {
			continue
		}
		switch {
		case math.IsNaN(u):
			t.Rows = append(t.Rows, []string{m.name, "–", m.format(v), "–"})
		case math.IsNaN(v):
			t.Rows = append(t.Rows, []string{m.name, m.format(u), "–", "–"})
		default:
			t.Rows = append(t.Rows, []string{m.name, m.format(u), m.format(v), m.diff(u, v)})
		}
	}
	b.add(t)
}

// secondsUntil returns the training and validation time up to the end of an epoch.
func (r *Run) secondsUntil(epoch int) float64 {
	sum := 0.
	for _, e := range r.epochs {
		if e.Epoch <= epoch {
			sum += e.Seconds
		}
	}
	for _, v := range r.validations {
		if v.Epoch <= epoch {
			sum += v.Seconds
		}
	}
	return sum
}

// addConfounders lists the options in which two runs differ, other than those in except.
func (b *builder) addConfounders(x, y *Run, except ...string) {
	var differ []string
	for _, name := range b.optionNames() {
		isComparedAdvOption := slices.Contains(except, "adversarial") && strings.HasPrefix(name, "adv")
		if name == "name" || slices.Contains(except, name) || isComparedAdvOption {
			continue
		}
		if u, v := x.option(name), y.option(name); u != v {
			differ = append(differ, fmt.Sprintf("`%s` (%s and %s)", name, orNone(u), orNone(v)))
		}
	}
	if len(differ) > 0 {
		b.add(paragraphf("%s and %s also differ in %s, which may explain part of the difference.", x.Name, y.Name, joinWithAnd(differ)))
	}
}

func orNone(v string) string {
	if v == "" {
		return "none"
	}
	return v
}

// addClassDifferences plots the classes in which two runs differ most.
func (b *builder) addClassDifferences(x, y *Run) {
	bothEvaluated := x.evaluation != nil && y.evaluation != nil
	if !bothEvaluated || !slices.Equal(x.evaluation.Classes, y.evaluation.Classes) || x.evaluation.Data != y.evaluation.Data {
		b.addMissing(nil, "%s and %s cannot be compared by class: evaluate both on the same images with `mp report`.", x.Name, y.Name)
		return
	}
	u, v := x.evaluation.Recall(), y.evaluation.Recall()
	var rows []chart.Row
	for i, class := range x.evaluation.Classes {
		if u[i] >= 0 && v[i] >= 0 && u[i] != v[i] {
			rows = append(rows, chart.Row{Name: displayClass(class), Values: []float64{u[i] - v[i]}})
		}
	}
	slices.SortStableFunc(rows, func(a, b chart.Row) int { return cmp.Compare(b.Values[0], a.Values[0]) })
	if n := len(rows); n > 12 {
		rows = append(rows[:6:6], rows[n-6:]...)
	}
	if len(rows) > 0 {
		b.add(Plot{Figure: chart.Bars{Unit: "points", Series: []string{"difference"}, Rows: rows}, Narrow: true,
			Caption: fmt.Sprintf("Classes with the largest difference: top-1 of %s minus top-1 of %s.", x.Name, y.Name)})
	}
}
