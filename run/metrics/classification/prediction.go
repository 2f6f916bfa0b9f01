package classification

import (
	"cmp"
	"math"
	"slices"
)

// Prediction is a network's output for one labelled image.
type Prediction struct {
	Label      int
	Predicted  int     // the argmax; a tie goes to the lower index, as in PyTorch
	Confidence float64 // probability of Predicted
	Loss       float64 // cross-entropy of Label
}

// LabelProbability returns the probability of the image's label.
func (p Prediction) LabelProbability() float64 { return math.Exp(-p.Loss) }

// RankContradicted returns the indices of the misclassified images, with the most confidently
// contradicted label first: the one of lowest probability, which Northcutt et al. (2021) call
// self-confidence.
func RankContradicted(predictions []Prediction) []int { return rankByLoss(predictions, false) }

// RankUncertain is like RankContradicted for the correctly classified images. A wrong label that a
// network has memorised tends to be among the first.
func RankUncertain(predictions []Prediction) []int { return rankByLoss(predictions, true) }

func rankByLoss(predictions []Prediction, correct bool) []int {
	var indices []int
	for i, p := range predictions {
		if (p.Predicted == p.Label) == correct {
			indices = append(indices, i)
		}
	}
	slices.SortStableFunc(indices, func(i, j int) int { return cmp.Compare(predictions[j].Loss, predictions[i].Loss) })
	return indices
}

// CalibrationBins is the number of equally wide confidence bins, as in Guo et al. (2017).
const CalibrationBins = 15

// CalibrationError returns the expected calibration error (ECE) in percent: the mean over images of
// the gap between accuracy and mean confidence in the image's bin. A bin includes its upper edge.
func CalibrationError(predictions []Prediction) float64 {
	var gaps [CalibrationBins]float64
	for _, p := range predictions {
		bin := min(max(int(math.Ceil(p.Confidence*CalibrationBins))-1, 0), CalibrationBins-1)
		gaps[bin] += p.Confidence
		if p.Predicted == p.Label {
			gaps[bin]--
		}
	}
	var sum float64
	for _, gap := range gaps {
		sum += math.Abs(gap)
	}
	return 100 * sum / float64(max(len(predictions), 1))
}
