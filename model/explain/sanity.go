package explain

import (
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// RankCorrelation returns Spearman's rank correlation of two maps, with mean ranks for ties. It is
// NaN if a map is constant.
//
// It is the metric of the model randomisation test (Adebayo et al., 2018, section 3.1): a map that
// barely changes when the weights are reinitialised, from the last layer to the first, does not
// explain the network.
func RankCorrelation(a, b []float64) float64 {
	return correlation(meanRanks(a), meanRanks(b))
}

// Similarity returns each sample's rank correlation between two sets of maps [N 1 H W].
func Similarity(s *ops.Scope, a, b torch.Tensor) []float64 {
	x := ops.Values[float64](s, a)
	y := ops.Values[float64](s, b)
	if s.Err() != nil {
		return nil
	}
	n := int(a.Shape()[0])
	pixels := len(x) / n
	out := make([]float64, n)
	for i := range out {
		out[i] = RankCorrelation(x[i*pixels:(i+1)*pixels], y[i*pixels:(i+1)*pixels])
	}
	return out
}

// meanRanks returns the rank of each value in descending order. Ties get their mean rank.
func meanRanks(m []float64) []float64 {
	order := argsortDescending(make([]int, len(m)), m)
	out := make([]float64, len(m))
	for from := 0; from < len(order); {
		to := from
		for to < len(order) && m[order[to]] == m[order[from]] {
			to++
		}
		if to == from { // NaN equals nothing
			to++
		}
		for _, at := range order[from:to] {
			out[at] = float64(from+to-1) / 2
		}
		from = to
	}
	return out
}

// correlation returns the Pearson correlation of a and b, or NaN if either is constant.
func correlation(a, b []float64) float64 {
	mean := func(v []float64) float64 {
		var sum float64
		for _, x := range v {
			sum += x
		}
		return sum / float64(len(v))
	}
	ma, mb := mean(a), mean(b)
	var ab, aa, bb float64
	for i := range a {
		ab += (a[i] - ma) * (b[i] - mb)
		aa += (a[i] - ma) * (a[i] - ma)
		bb += (b[i] - mb) * (b[i] - mb)
	}
	if slices.Contains([]float64{aa, bb}, 0) {
		return math.NaN()
	}
	return ab / math.Sqrt(aa*bb)
}
