package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"mp/internal/chart"
	"mp/internal/quantity"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// bestTop1 returns the top-1 of the best validation, or -1 if there is none.
func (r *Run) bestTop1() float64 {
	if v := r.bestValidation(); v != nil {
		return v.Top1
	}
	return -1
}

// trainingTop1 returns the training accuracy of the best epoch, or NaN.
func (r *Run) trainingTop1() float64 {
	best := r.bestValidation()
	for _, e := range r.epochs {
		if best != nil && e.Epoch == best.Epoch {
			return e.Top1
		}
	}
	return math.NaN()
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

const titleTransformer = "Vision transformer compared with the convolutional network"

func (rs runSet) findTransformer() *Run {
	return rs.bestWhere(standardRunOf(func(m job.Model) bool { return m.Transformer }))
}

// addTransformerComparison adds the section that compares a vision transformer with a convolutional network,
// preferably SimpleNet. It adds nothing unless there are both.
func (b *builder) addTransformerComparison() {
	vit := b.runs.findTransformer()
	cnn := cmp.Or(b.runs.findSimpleNet(), b.runs.bestWhere(standardRunOf(func(m job.Model) bool { return !m.Transformer })))
	if vit == nil || cnn == nil {
		return
	}

	b.startSection(2, sectionTransformer, titleTransformer)
	b.addComparison(vit, cnn)
	b.addCourseReference("On all of MiniPlaces, the course's reference programs reach 41.9 to 44.6 % with the transformer in 90 " +
		"epochs, and 43.8 to 44.3 % with SimpleNet in 60.")
}

// findCustomModel prefers a network that the user exported to those of this project.
func (rs runSet) findCustomModel() *Run {
	isCustom := func(r *Run) bool { return standardRunOf(hasOrigin(job.OriginOwn))(r) && r.option("pretrained") == "" }
	exported := rs.bestWhere(func(r *Run) bool { return isCustom(r) && job.IsExported(r.option("model")) })
	return cmp.Or(exported, rs.bestWhere(isCustom))
}

// findFineTuned returns the best run of a published architecture that started from trained weights, or nil.
func (rs runSet) findFineTuned() *Run {
	return rs.bestWhere(func(r *Run) bool {
		isPublished := r.option("pretrained") != "" || job.FindModel(r.option("model")).Origin == job.OriginPublished
		return isPublished && r.initialWeights() != "" && !r.isAdversarial()
	})
}

// initialWeights names the weights from which the run started, unless they are those of its exported network.
func (r *Run) initialWeights() string {
	if pretrained, _, _ := strings.Cut(r.option("pretrained"), "@"); pretrained != "" {
		return pretrained
	}
	if stripDirectory(r.option("init")) == stripDirectory(r.option("model")) {
		return ""
	}
	return r.option("init")
}

// modelName returns the architecture, without the directory of its file.
func (r *Run) modelName() string {
	if job.IsExported(r.option("model")) && r.option("pretrained") != "" {
		return r.initialWeights()
	}
	return stripDirectory(r.option("model"))
}

// addCustomModelComparison adds the section that compares the best custom model with the best published
// architecture. It adds nothing unless there are both.
func (b *builder) addCustomModelComparison() {
	custom := b.runs.findCustomModel()
	published := cmp.Or(b.runs.findFineTuned(), b.runs.bestWhere(standardRunOf(hasOrigin(job.OriginPublished))))
	if custom == nil || published == nil {
		return
	}

	name := published.modelName()
	if name == job.ModelResNet18 {
		name = "ResNet-18"
	}

	b.startSection(2, sectionCustomModel, "Custom model compared with "+name)
	b.addComparison(custom, published)
	for _, r := range []*Run{published, custom} {
		if init := r.initialWeights(); init != "" {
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
		{"training top-1 at that epoch, %", (*Run).trainingTop1, formatPercent, points},
		{"validation loss at that epoch", best(func(v *metrics.Validation) float64 { return float64(v.Loss) }),
			func(v float64) string { return result.FormatFloat(v, 4) }, func(a, b float64) string { return formatSigned(a-b, 4) }},
		{"best epoch", best(func(v *metrics.Validation) float64 { return float64(v.Epoch) }),
			func(v float64) string { return result.FormatFloat(v, 0) }, func(a, b float64) string { return formatSigned(a-b, 0) }},
		{"training images per second", known((*Run).throughput), formatRate, formatRatio},
		{"training time per epoch", known((*Run).epochSeconds), quantity.FormatSeconds, formatRatio},
		{"total time", known((*Run).totalSeconds), quantity.FormatSeconds, formatRatio},
		{"peak memory", known(func(r *Run) float64 { return float64(r.peakMemory()) }),
			func(v float64) string { return quantity.FormatMemory(int64(v)) }, formatRatio},
		{"parameters", known(func(r *Run) float64 {
			if r.evaluation == nil {
				return 0
			}
			return float64(r.evaluation.Parameters)
		}), func(v float64) string { return humanize.Comma(int64(v)) }, formatRatio},
	}
}

// addComparison compares two runs by their metrics and curves.
func (b *builder) addComparison(x, y *Run) {
	if x.bestValidation() == nil || y.bestValidation() == nil {
		b.addMissing(nil, "%s and %s cannot be compared: a validation is missing.", x.Name, y.Name)
		return
	}
	b.add(describeGap(x, y))
	b.addComparisonTable(x, y)
	b.addConfounders(x, y, "model", "conv", "init", "pretrained")
	b.addPlotsInPairs(b.runs.plotEpochs(x, y)...)
	b.addClassDifferences(x, y)
}

// describeGap states the difference in top-1 between two validated runs, with a verdict if it is significant.
func describeGap(x, y *Run) Paragraph {
	describeBest := func(r *Run) string { return r.source.LabelValidation(formatPercent(r.bestTop1()) + " %") }
	text := fmt.Sprintf("%s reaches %s and %s %s, a difference of %s points.",
		x.Name, describeBest(x), y.Name, describeBest(y), formatSigned(x.bestTop1()-y.bestTop1(), 2))
	if x.hasValidationImagesOf(y) {
		text += stateIfHigher(x.bestAccuracy(), y.bestAccuracy(), x.Name+" is more accurate")
		text += stateIfHigher(y.bestAccuracy(), x.bestAccuracy(), y.Name+" is more accurate")
	}
	return Paragraph{[]Span{{Text: text}}}
}

// bestAccuracy is invalid for a run without a validation.
func (r *Run) bestAccuracy() accuracy {
	v := r.bestValidation()
	if v == nil {
		return accuracy{}
	}
	return newAccuracy(v.Top1, v.Images)
}

// hasValidationImagesOf uses the most reliable evidence that both runs have.
func (r *Run) hasValidationImagesOf(other *Run) bool {
	hasDigest := func(r *Run) bool { return r.start != nil && r.start.ValSHA256 != "" }
	switch {
	case r.bestAccuracy().images != other.bestAccuracy().images:
		return false
	case r.source.Spec.Noise != other.source.Spec.Noise: // the digests are of the images without noise
		return false
	case hasDigest(r) && hasDigest(other):
		return r.start.ValSHA256 == other.start.ValSHA256
	case r.evaluation != nil && other.evaluation != nil:
		return r.evaluation.Data == other.evaluation.Data
	}
	return r.option("data") == other.option("data")
}

// addComparisonTable adds a table with both runs' comparisonMetrics and their difference or ratio.
func (d *draft) addComparisonTable(x, y *Run) {
	t := Table{Caption: fmt.Sprintf("%s compared with %s.", x.Name, y.Name),
		Columns: []Column{{"", false}, {x.Name, true}, {y.Name, true}, {"difference or ratio", true}}}
	for _, m := range comparisonMetrics() {
		u := m.value(x)
		v := m.value(y)
		switch {
		case math.IsNaN(u) && math.IsNaN(v):
		case math.IsNaN(u):
			t.Rows = append(t.Rows, []string{m.name, "–", m.format(v), "–"})
		case math.IsNaN(v):
			t.Rows = append(t.Rows, []string{m.name, m.format(u), "–", "–"})
		default:
			t.Rows = append(t.Rows, []string{m.name, m.format(u), m.format(v), m.diff(u, v)})
		}
	}
	d.add(t)
}

// addConfounders lists the options in which two runs differ, other than those in except.
func (d *draft) addConfounders(x, y *Run, except ...string) {
	var differ []string
	for _, difference := range listDifferences(x, y) {
		name := difference.Name
		isComparedAdvOption := slices.Contains(except, "adversarial") && strings.HasPrefix(name, "adv")
		if !slices.Contains(except, name) && !isComparedAdvOption {
			differ = append(differ, fmt.Sprintf("`%s` (%s and %s)", name, orNone(x.formatValue(difference)), orNone(y.formatValue(difference))))
		}
	}
	if len(differ) > 0 {
		d.add(paragraphf("%s and %s also differ in %s.", x.Name, y.Name, joinWithAnd(differ)))
	}
}

func orNone(v string) string { return cmp.Or(v, "none") }

// addClassDifferences plots the classes in which two runs differ most.
func (b *builder) addClassDifferences(x, y *Run) {
	bothEvaluated := x.evaluation != nil && y.evaluation != nil
	if !bothEvaluated || !slices.Equal(x.evaluation.Classes, y.evaluation.Classes) || x.evaluation.Data != y.evaluation.Data {
		return
	}

	u := x.evaluation.Recall()
	v := y.evaluation.Recall()
	var rows []chart.Row
	for i, class := range x.evaluation.Classes {
		if u[i] >= 0 && v[i] >= 0 && u[i] != v[i] {
			rows = append(rows, chart.Row{Name: displayClass(class), Value: u[i] - v[i]})
		}
	}

	slices.SortStableFunc(rows, func(a, b chart.Row) int { return cmp.Compare(b.Value, a.Value) })
	if n := len(rows); n > 6 {
		rows = append(rows[:3:3], rows[n-3:]...)
	}
	if len(rows) > 0 {
		b.add(Plot{Figure: chart.Bars{Unit: "points", Rows: rows}, Narrow: true,
			Caption: fmt.Sprintf("Classes with the largest difference: top-1 of %s minus top-1 of %s.", x.Name, y.Name)})
	}
}
