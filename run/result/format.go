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
