package metrics

import (
	"fmt"
	"math"

	"github.com/dustin/go-humanize"
)

// formatRate formats a throughput with at least three digits.
func formatRate(v float64) string {
	switch {
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return humanize.Comma(int64(math.Round(v)))
}

func formatPercent(v float64) string { return fmt.Sprintf("%.2f%%", v) }
