package report

import (
	"fmt"
	"math"

	"gonum.org/v1/gonum/stat/combin"

	"mp/run/result"
)

// accuracy is a number of correctly classified images.
type accuracy struct{ correct, images int }

func newAccuracy(percent float64, images int) accuracy {
	return accuracy{correct: int(math.Round(percent / 100 * float64(images))), images: images}
}

// isValid is false for the figures of an incomplete or damaged log.
func (a accuracy) isValid() bool {
	const maxImages = 1 << 27 // bounds the time of a test
	hasImages := 0 < a.images && a.images <= maxImages
	return hasImages && 0 <= a.correct && a.correct <= a.images
}

func (a accuracy) computeInterval() result.Interval {
	return result.ComputeInterval(100*float64(a.correct)/float64(a.images), a.images)
}

func (a accuracy) formatInterval() string {
	if !a.isValid() {
		return "–"
	}
	return a.computeInterval().String()
}

// computePValue returns the result of Fisher's exact test, two-sided, or 1 if an accuracy is invalid. A paired test
// would have more power, but logs have no results per image, and training and validation images are not paired.
func computePValue(a, b accuracy) float64 {
	if !a.isValid() || !b.isValid() {
		return 1
	}

	correct := a.correct + b.correct
	logChoose := func(n, k int) float64 { return combin.LogGeneralizedBinomial(float64(n), float64(k)) }
	logTotal := logChoose(a.images+b.images, correct)
	logProbability := func(k int) float64 { return logChoose(a.images, k) + logChoose(b.images, correct-k) - logTotal }

	const tieTolerance = 1e-7 // equally likely outcomes may round differently
	limit := logProbability(a.correct) + tieTolerance
	p := 0.
	for k := max(0, correct-b.images); k <= min(a.images, correct); k++ {
		if l := logProbability(k); l <= limit {
			p += math.Exp(l)
		}
	}
	return min(p, 1)
}

// exceeds reports whether a is significantly higher than b. It decides every verdict of a report.
func (a accuracy) exceeds(b accuracy) bool {
	isHigher := a.correct*b.images > b.correct*a.images
	return isHigher && computePValue(a, b) < result.SignificanceLevel
}

// stateIfHigher returns the claim as a sentence to append if a exceeds b, and otherwise "".
func stateIfHigher(a, b accuracy, claim string) string {
	if !a.exceeds(b) {
		return ""
	}
	if p := computePValue(a, b); p >= 0.001 {
		return fmt.Sprintf(" By Fisher's exact test (p = %.3f), %s.", p, claim)
	}
	return fmt.Sprintf(" By Fisher's exact test (p < 0.001), %s.", claim)
}
