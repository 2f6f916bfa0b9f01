package report

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/chart"
	"mp/internal/quantity"
	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/run/result"
)

// addCurvesSection adds the training curves of all runs.
func (b *builder) addCurvesSection() {
	b.startSection(2, "learning", "Training curves")
	for _, r := range b.runs {
		if len(r.epochs) == 0 && len(r.validations) == 0 {
			b.addMissing(r, "No epoch is recorded: `%s` is missing or contains none.", rundir.MetricsFile)
		}
	}

	plots := slices.Concat(b.runs.plotEpochs(b.runs...), b.runs.plotSteps(b.runs...))
	if b.runs.isComparison() {
		plots = append(plots, b.runs.plotByTime())
	}
	b.addPlotsInPairs(plots...)
}

// plotEpochs plots the accuracies and losses of runs by epoch.
func (rs runSet) plotEpochs(runs ...*Run) []linePlot {
	all := map[string]chart.Lines{}
	for _, r := range runs {
		prefix := ""
		if len(runs) > 1 {
			prefix = r.Name + ", "
		}
		for _, c := range r.epochCurves(rs.colorOf(r), prefix) {
			f := c.figure
			f.Curves = append(all[c.name].Curves, f.Curves...)
			all[c.name] = f
		}
	}
	return []linePlot{
		{"Top-1 accuracy by epoch. Training accuracy is measured on augmented images during the epoch, validation accuracy on " +
			"unaugmented images after it.", all[figureTop1]},
		{"Loss by epoch. With label smoothing, mixup, CutMix or adversarial training, the training loss is not comparable with " +
			"the validation loss.", all[figureLoss]},
		{"Robust top-1 accuracy by epoch, on held-out training images.", all[figureRobust]},
	}
}

func (rs runSet) plotByTime() linePlot {
	lines := chart.Lines{XLabel: "training and validation time (min)", YLabel: "validation top-1 (%)", FromZero: true}
	for _, r := range rs {
		c := chart.Curve{Name: r.Name, Color: rs.colorOf(r), Dots: len(r.validations) <= 40}
		for _, v := range r.validations {
			c.Points = append(c.Points, [2]float64{r.secondsUntil(v.Epoch) / 60, v.Top1})
		}
		lines.Curves = append(lines.Curves, c)
	}
	return linePlot{"Validation accuracy by elapsed time.", lines}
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

// addTrainingLog adds the epochs and sample images of a single run. A comparison leaves them to its CSV files.
func (b *builder) addTrainingLog() {
	r := b.runs[0]
	if b.runs.isComparison() || len(r.epochs)+len(r.validations) == 0 {
		return
	}
	b.startSection(2, "epochs", "Training log")
	b.addEpochTable(r)
	b.addTaggedImages(r, metrics.TagImages)
	b.addTaggedImages(r, metrics.TagSaliency)
}

// Names of the figures by epoch.
const (
	figureTop1   = "top1"
	figureLoss   = "loss"
	figureRobust = "robust"
)

// epochFigure is a figure by epoch and its name.
type epochFigure struct {
	name   string
	figure chart.Lines
}

// epochCurves returns the run's per-epoch plots. Validation is solid and training is dashed. Curve
// names start with prefix; if that is empty, the run is plotted alone in the web page's
// colours for training and validation.
func (r *Run) epochCurves(color chart.ThemeColor, prefix string) []epochFigure {
	top1 := chart.Lines{XLabel: "epoch", YLabel: "top-1 (%)", IntegerX: true, FromZero: true, Height: 300}
	loss := chart.Lines{XLabel: "epoch", YLabel: "loss (cross-entropy)", IntegerX: true}
	robust := chart.Lines{XLabel: "epoch", YLabel: "robust top-1 (%)", IntegerX: true, FromZero: true}
	val := chart.Curve{Name: prefix + "validation", Color: color, Dots: len(r.validations) <= 40}
	train := chart.Curve{Name: prefix + "training", Color: color, Dashed: true}
	if prefix == "" {
		train.Color = chart.SeriesColor(0)
		val.Color = chart.SeriesColor(1)
	}

	valLoss := val
	attacked := val
	trainLoss := train
	for _, v := range r.validations {
		epoch := float64(v.Epoch)
		val.Points = append(val.Points, [2]float64{epoch, v.Top1})
		valLoss.Points = append(valLoss.Points, [2]float64{epoch, float64(v.Loss)})
		if v.Robust != nil {
			attacked.Points = append(attacked.Points, [2]float64{epoch, v.Robust.Top1})
		}
	}
	for _, e := range r.epochs {
		train.Points = append(train.Points, [2]float64{float64(e.Epoch), e.Top1})
		trainLoss.Points = append(trainLoss.Points, [2]float64{float64(e.Epoch), float64(e.Loss)})
	}

	top1.Curves = []chart.Curve{val, train}
	loss.Curves = []chart.Curve{valLoss, trainLoss}
	if len(attacked.Points) > 0 {
		robust.Curves = []chart.Curve{attacked}
	}
	return []epochFigure{{figureTop1, top1}, {figureLoss, loss}, {figureRobust, robust}}
}

// plotSteps plots each per-step metric that has a caption.
func (rs runSet) plotSteps(runs ...*Run) (plots []linePlot) {
	for _, n := range metrics.StepMetrics() {
		if n.Caption == "" {
			continue
		}
		f := chart.Lines{XLabel: "update", YLabel: strings.ToLower(n.Title), IntegerX: true, FromZero: n.FromZero}
		for _, r := range runs {
			c := chart.Curve{Name: r.Name, Color: rs.colorOf(r)}
			for _, s := range r.steps {
				if n.HasValue(s) {
					c.Points = append(c.Points, [2]float64{float64(s.Update), n.PlotValue(s)})
				}
			}
			f.Curves = append(f.Curves, c)
		}
		plots = append(plots, linePlot{n.Caption, f})
	}
	return plots
}

// addEpochTable adds a table with the training and validation metrics of each epoch.
func (d *draft) addEpochTable(r *Run) {
	t := Table{Caption: "Training and validation by epoch. The best epoch is marked.", Columns: []Column{
		{"epoch", true}, {"train top-1", true}, {"train top-5", true}, {"train loss", true}, {"val top-1", true},
		{"val top-5", true}, {"val loss", true}, {"held-out robust top-1", true}, {"balanced accuracy", true}, {"macro F1", true},
		{"images/s", true}, {"time", true},
	}}

	rows := map[int][]string{}
	order := []int{}
	row := func(epoch int) []string {
		if rows[epoch] == nil {
			rows[epoch] = append([]string{fmt.Sprint(epoch)}, slices.Repeat([]string{"–"}, len(t.Columns)-1)...)
			order = append(order, epoch)
		}
		return rows[epoch]
	}

	for _, e := range r.epochs {
		c := row(e.Epoch)
		c[1] = formatPercent(e.Top1)
		c[2] = formatPercent(e.Top5)
		c[3] = result.FormatFloat(float64(e.Loss), 3)
		c[10] = formatRate(e.ImagesPerSecond)
		c[11] = quantity.FormatSeconds(e.Seconds)
	}

	best := r.bestValidation()
	for i := range r.validations {
		v := &r.validations[i]
		c := row(v.Epoch)
		c[4] = formatPercent(v.Top1)
		c[5] = formatPercent(v.Top5)
		c[6] = result.FormatFloat(float64(v.Loss), 3)
		if v.Robust != nil {
			c[7] = formatPercent(v.Robust.Top1)
		}
		for i, value := range []*float64{v.BalancedAccuracy, v.MacroF1} {
			if value != nil {
				c[8+i] = formatPercent(*value)
			}
		}
	}

	showsTop5 := r.showsTop5()
	for i, epoch := range order {
		if !showsTop5 {
			rows[epoch][2] = "–"
			rows[epoch][5] = "–"
		}
		t.Rows = append(t.Rows, rows[epoch])
		if best != nil && best.Epoch == epoch {
			t.Best = i + 1 // the highlighted row, from 1
		}
	}

	d.add(dropEmptyColumns(t))
	if text := r.describeCost(); text != "" {
		d.add(paragraphf("%s", text))
	}
}

// describeCost describes the run's speed, memory use and data wait.
func (r *Run) describeCost() string {
	text := ""
	if s := r.epochSeconds(); s > 0 {
		text = fmt.Sprintf("Training took %s per epoch (median), at %s images per second overall.",
			quantity.FormatSeconds(s), formatRate(r.throughput()))
	}
	if m := r.peakMemory(); m > 0 {
		text += fmt.Sprintf(" Peak memory over the logged steps was %s.", quantity.FormatMemory(m))
	}

	wait := 0.
	n := 0
	for _, s := range r.steps {
		if !math.IsNaN(s.DataWait) {
			wait += s.DataWait
			n++
		}
	}
	if n > 0 {
		text += fmt.Sprintf(" %s %% of the step time was spent waiting for data.", result.FormatFloat(100*wait/float64(n), 1))
	}
	return text
}

// addTaggedImages adds the first and last sample image with a tag, which names the kind of image, such as saliency maps.
func (d *draft) addTaggedImages(r *Run, tag string) {
	var images []metrics.SampleImage
	for _, p := range r.sampleImages {
		if p.Tag == tag && filepath.IsLocal(filepath.FromSlash(p.File)) {
			images = append(images, p)
		}
	}
	if len(images) > 2 {
		images = []metrics.SampleImage{images[0], images[len(images)-1]}
	}

	for _, p := range images {
		caption := fmt.Sprintf("Logged during the training, %s.", strings.TrimRight(p.Caption, ". "))
		if m, ok := r.loadImage(p.File, caption); ok {
			d.add(ImageBlock{m, caption})
		}
	}
}
