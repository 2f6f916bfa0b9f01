package result

import (
	"fmt"
	"math"

	"gonum.org/v1/gonum/stat/distuv"
)

// SignificanceLevel applies to every interval and verdict.
const SignificanceLevel = 0.05

// Interval is the 95 % confidence interval of an accuracy, in per cent.
type Interval struct {
	Low  float64 `json:"low"`
	High float64 `json:"high"`
}

// ComputeInterval returns the exact (Clopper-Pearson) interval. Unlike a standard error, it does not vanish at 0 %.
func ComputeInterval(percent float64, images int) Interval {
	correct := math.Round(percent / 100 * float64(images))
	wrong := float64(images) - correct

	interval := Interval{High: 100}
	if correct > 0 && wrong >= 0 {
		interval.Low = 100 * distuv.Beta{Alpha: correct, Beta: wrong + 1}.Quantile(SignificanceLevel/2)
	}
	if wrong > 0 && correct >= 0 {
		interval.High = 100 * distuv.Beta{Alpha: correct + 1, Beta: wrong}.Quantile(1-SignificanceLevel/2)
	}
	return interval
}

func (i Interval) String() string { return fmt.Sprintf("%.1f–%.1f", i.Low, i.High) }
