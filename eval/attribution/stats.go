package attribution

import (
	"fmt"
	"math"
	"slices"

	"mp/eval"
)

// MapStats summarises the signed attribution of one image. Negative values count against the class.
type MapStats struct {
	Image       string  `json:"image"`
	Checkpoint  string  `json:"checkpoint"`
	Method      string  `json:"method"`
	Class       string  `json:"class"` // that is explained
	Probability float64 `json:"probability"`
	Sum         float64 `json:"sum"`
	Least       float64 `json:"least"`
	Most        float64 `json:"most"`
	Empty       string  `json:"empty,omitempty"` // why the map shows nothing: Saturated or AllZero
}

// Values of MapStats.Empty.
const (
	Saturated = "too sure" // the gradient of the loss is rounding error
	AllZero   = "all zero"
)

// saturation is the probability above which float32 rounding dominates the gradient of the loss.
const saturation = 1 - 1e-6

type valueRange struct{ sum, least, most float64 }

func rangesOf(values []float64, images int) []valueRange {
	out := make([]valueRange, images)
	for i := range out {
		row := eval.Row(values, images, i)
		out[i] = valueRange{least: slices.Min(row), most: slices.Max(row)}
		for _, v := range row {
			out[i].sum += v
		}
	}
	return out
}

// empty returns why the map of image i shows nothing, or "".
func (f Explanation) empty(m Map, i int) string {
	switch v := m.ranges[i]; {
	case m.Method == "saliency" && f.probability[i] >= saturation && (f.float32 || v.most == 0):
		return Saturated
	case v.least == 0 && v.most == 0:
		return AllZero
	}
	return ""
}

func (f Explanation) stats(s *eval.Session, i int, image string) (out []MapStats) {
	for _, m := range f.Maps {
		v := m.ranges[i]
		out = append(out, MapStats{image, f.network, m.Method, s.ClassName(int(f.explained[i])), f.probability[i], v.sum, v.least, v.most, f.empty(m, i)})
	}
	return out
}

// Signed formats a number with its sign and two digits.
func Signed(v float64) string {
	if v == 0 || math.IsNaN(v) {
		return fmt.Sprintf("%.2g", v)
	}
	return fmt.Sprintf("%+.2g", v)
}
