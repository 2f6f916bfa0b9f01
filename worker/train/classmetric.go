package train

import (
	"slices"

	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/classification"
)

// This file computes --best-metric if that is a mean over classes. Workers sum integer counts per
// class, so the value does not depend on their number.

// Prediction is the label and the argmax of a validation image.
type Prediction struct {
	Label, Class int32 // Class is -1 if a logit is NaN
}

// countsPerClass is the number of fields of classification.ClassCounts.
const countsPerClass = 3

// predictClasses returns the predictions for logits [N K]. A tie goes to the lower class index.
func predictClasses(logits []float32, labels []int64) []Prediction {
	out := make([]Prediction, len(labels))
	for i, label := range labels {
		k := len(logits) / len(labels)
		row := logits[i*k : (i+1)*k]
		// Max propagates NaN, which Index does not find.
		out[i] = Prediction{Label: int32(label), Class: int32(slices.Index(row, slices.Max(row)))}
	}
	return out
}

// PackClassCounts returns the support, the predictions and the hits of each class, for an
// all-reduce. It returns nil unless a mean over classes selects the job's best checkpoint.
func PackClassCounts(j *Job, predictions []Prediction) []int32 {
	if !j.Spec.SelectsByClassMetric() {
		return nil
	}
	return countClasses(len(j.Data.Train.Classes()), predictions)
}

func countClasses(classes int, predictions []Prediction) []int32 {
	packed := make([]int32, countsPerClass*classes)
	for _, p := range predictions {
		packed[countsPerClass*p.Label]++
		if p.Class >= 0 {
			packed[countsPerClass*p.Class+1]++
		}
		if p.Class == p.Label {
			packed[countsPerClass*p.Label+2]++
		}
	}
	return packed
}

// ClassMetric returns --best-metric in percent from a sum of PackClassCounts outputs, or 0 if that
// is empty.
func ClassMetric(s *job.Spec, packed []int32) float64 {
	var counts classification.Counts
	for c := range slices.Chunk(packed, countsPerClass) {
		counts = append(counts, classification.ClassCounts{Support: int(c[0]), Predicted: int(c[1]), Correct: int(c[2])})
	}
	if s.BestMetric == job.MetricMacroF1 {
		return counts.MacroF1()
	}
	return counts.BalancedAccuracy()
}

// classMetricEvent returns the value of --best-metric as part of a validation event.
func classMetricEvent(s *job.Spec, value float64) (m metrics.ClassMetric) {
	switch s.BestMetric {
	case job.MetricBalancedAccuracy:
		m.BalancedAccuracy = &value
	case job.MetricMacroF1:
		m.MacroF1 = &value
	}
	return m
}
