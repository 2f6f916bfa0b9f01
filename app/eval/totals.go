package eval

import (
	"context"
	"fmt"
	"math"
	"strconv"

	"mp/internal/table"
	"mp/run/checkpoint"
	"mp/run/metrics/classification"
	"mp/run/metrics/score"
)

// metricTotals accumulates the metrics of the outputs of Ensemble.Logits.
type metricTotals struct {
	session *Session
	scores  []score.BatchMetrics      // of each output, summed as in validation during training
	classes *classification.Collector // of the first output
}

// newMetricTotals returns empty totals for a number of images. With 0, they omit AUC.
func newMetricTotals(s *Session, images int) *metricTotals {
	if images*s.Outputs() > classification.MaxAUCScores {
		s.Note(fmt.Sprintf("AUC is omitted for %d images of %d classes: use --images %d or fewer to get it",
			images, s.Outputs(), classification.MaxAUCScores/s.Outputs()))
	}
	return &metricTotals{session: s, classes: classification.NewCollector(s.Outputs(), images)}
}

// addCheckedImages is addImages with a check for training images, in the order that reads them only once.
func (t *metricTotals) addCheckedImages(ctx context.Context, e *Ensemble, check func(context.Context) error) error {
	s := t.session
	s.wanted.records = s.listSplitRecords()
	if s.wanted.records == nil { // if the check reads the images, it leaves copies of them
		if err := check(ctx); err != nil {
			return err
		}
		return t.addImages(ctx, e)
	}

	if err := t.addImages(ctx, e); err != nil {
		return err
	}
	return check(ctx)
}

// addImages runs e on the session's images in storage order, and adds them. It fails if too many are unreadable.
func (t *metricTotals) addImages(ctx context.Context, e *Ensemble) error {
	s := t.session
	bar := s.Progress("evaluate", int64(len(s.Images)))
	order, err := s.visitInStorageOrder(ctx, e.inference.Batch, func(b Batch) error {
		logits, err := e.Logits(ctx, b)
		if err != nil {
			return err
		}
		bar.Add(int64(len(b.Images)))
		return t.add(logits, b.Labels())
	})
	bar.Finish()
	if err != nil {
		return err
	}

	t.classes.Reorder(order)
	return s.CheckUnreadable()
}

// add adds a batch. A NaN loss of any network is an error.
func (t *metricTotals) add(logits [][]float32, labels []int64) error {
	for i, l := range logits {
		if i == len(t.scores) {
			t.scores = append(t.scores, score.BatchMetrics{})
		}
		t.scores[i].Add(score.Evaluate(l, labels))
	}

	for i, n := range t.session.Networks {
		if math.IsNaN(t.networkScore(i).Loss) {
			return fmt.Errorf("%w: model output of %s contains NaN or Inf: training diverged (try a lower learning rate), or the checkpoint is corrupt",
				checkpoint.ErrFormat, n.Path)
		}
	}
	return t.classes.Add(logits[0], labels)
}

func (t *metricTotals) score(output int) Score {
	s := t.scores[output].Score()
	return Score{s.Top1, s.Top5, s.Loss}
}

func (t *metricTotals) networkScore(network int) Score {
	return t.score(min(network+1, len(t.scores)-1))
}

// result returns the accumulated metrics of the ensemble and its networks.
func (t *metricTotals) result() *Result {
	s := t.session
	r := &Result{Images: int(t.scores[0].Images), Score: t.score(0), Summary: t.classes.Summarize(s.Classes), Measurement: s.Measurement()}
	if len(s.Networks) > 1 {
		for i, n := range s.Networks {
			r.Networks = append(r.Networks, NetworkScore{n.Path, t.networkScore(i), n.Info()})
		}
	}
	return r
}

// classesFile is the table of per-class metrics in Config.Out.
const classesFile = "classes.csv"

func formatClassesCSV(classes []classification.Class) []byte {
	rows := [][]string{{"class", "support", "predicted", "precision", "recall", "f1", "auc"}}
	for _, c := range classes {
		auc := ""
		if c.AUC != nil {
			auc = formatNumber(*c.AUC)
		}
		rows = append(rows, []string{
			c.Name, strconv.Itoa(c.Support), strconv.Itoa(c.Predicted), formatNumber(c.Precision), formatNumber(c.Recall), formatNumber(c.F1), auc,
		})
	}
	return table.CSV(rows)
}

// formatNumber formats a CSV cell with the precision of a float32.
func formatNumber(v float64) string { return strconv.FormatFloat(v, 'g', 7, 64) }
