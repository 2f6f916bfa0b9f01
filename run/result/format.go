package result

import (
	"math"
	"strconv"
)

// FormatFloat formats v with the given decimals, or as a dash if it is not finite.
func FormatFloat(v float64, decimals int) string {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return "–"
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}

// FormatEps formats eps as papers do: as n/255 if it is small and not a short decimal.
func FormatEps(eps float64) string {
	if math.Round(eps*1000) == eps*1000 {
		return strconv.FormatFloat(eps, 'g', -1, 64)
	}
	if n := eps * 255; eps < .2 && math.Abs(n*16-math.Round(n*16)) < 1e-6 {
		return strconv.FormatFloat(math.Round(n*16)/16, 'g', -1, 64) + "/255"
	}
	return strconv.FormatFloat(eps, 'g', 4, 64)
}
