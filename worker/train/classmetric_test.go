package train

import (
	"math"
	"slices"
	"testing"

	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/score"
)

func TestClassMetricMatchesScikitLearn(t *testing.T) {
	// Class 2 has no image, and class 3 is never predicted. A tie goes to the lower class.
	labels := []int64{0, 0, 0, 0, 1, 1, 3}
	logits := []float32{1, 0, 0, 0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 1, 0, 1}
	predictions := predictClasses(logits, labels)
	sum := countClasses(4, predictions[:3]) // as on two workers
	for i, n := range countClasses(4, predictions[3:]) {
		sum[i] += n
	}
	// balanced_accuracy_score and f1_score(average="macro") of the predictions 0 0 0 2 1 0 1
	for metric, want := range map[string]float64{job.MetricBalancedAccuracy: 41.66666666666667, job.MetricMacroF1: 31.25} {
		if got := ClassMetric(&job.Spec{BestMetric: metric}, sum); math.Abs(got-want) > 1e-12 {
			t.Errorf("%s: got %v, want %v", metric, got, want)
		}
	}
	nan := predictClasses([]float32{1, float32(math.NaN())}, []int64{0})
	if got := countClasses(2, nan); !slices.Equal(got, []int32{1, 0, 0, 0, 0, 0}) {
		t.Errorf("an image with a NaN logit counts as %v, want only as support", got)
	}
}

func TestClassMetricSelectsTheBest(t *testing.T) {
	for _, metric := range []string{job.MetricBalancedAccuracy, job.MetricMacroF1} {
		spec := job.Spec{Recipe: job.RecipeFinetune, BestMetric: metric}
		recorded := func(value float64) *metrics.Validation {
			return &metrics.Validation{ClassMetric: classMetricEvent(&spec, value)}
		}
		v := &Validator{state: &State{Job: &Job{Spec: spec}, Position: Position{Epoch: 2}, History: History{
			Best: Best{Score: score.Score{Top1: 80}, Epoch: 1}, Ledger: Ledger{{Validation: recorded(60)}, {Epoch: 1, Validation: recorded(50)}, {Epoch: 2}},
		}}}
		for value, want := range map[float64]bool{55: false, 60: false, 61: true} {
			v.state.History.LastClassMetric = value
			top1 := map[bool]float64{true: 10, false: 99}[want] // suggests the opposite
			if got := v.isBest(score.Score{Images: 25, Top1: top1}, score.BatchMetrics{}); got != want {
				t.Errorf("%s %v after 60 is better: %v", metric, value, got)
			}
		}
	}
}

func TestEarlyStoppingCountsFromTheLowestLoss(t *testing.T) {
	for _, c := range []struct {
		losses []float64
		want   bool
	}{
		{[]float64{1, 1, 1}, true}, {[]float64{1, 0.99999, 0.99998}, true}, {[]float64{1, 1.05, 1.01}, true},
		{[]float64{1, 1}, false}, {[]float64{1, 1.05, 0.99}, false}, {[]float64{1, 0.9, 0.95}, false}, {[]float64{1, 0.9, 0.95, 0.91}, true},
	} {
		var ledger Ledger
		for epoch, loss := range c.losses { // each is within the tolerance, and so the best
			ledger = append(ledger, LedgerEntry{Epoch: epoch, ValLoss: loss, Validation: &metrics.Validation{Best: true}})
		}
		n := len(ledger)
		if got := ledger.ShouldStopEarly(&job.Spec{EarlyStop: 2, StopOnPlateau: true}, n, n); got != c.want {
			t.Errorf("losses %v: stops: %v, want %v", c.losses, got, c.want)
		}
		if ledger.ShouldStopEarly(&job.Spec{EarlyStop: 2}, n, n) {
			t.Errorf("losses %v: a job of an earlier version stops", c.losses)
		}
	}
}
