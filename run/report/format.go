package report

import (
	"fmt"
	"math"
	"path"
	"strings"

	"github.com/dustin/go-humanize"

	"mp/internal/fonts"
	"mp/run/result"
)

// formatPercent formats a percentage with two decimals, the resolution of a few thousand images.
func formatPercent(v float64) string { return result.FormatFloat(v, 2) }

// formatRate formats a throughput with at least three digits.
func formatRate(v float64) string {
	switch {
	case v == 0 || math.IsNaN(v) || math.IsInf(v, 0):
		return "–"
	case v < 10:
		return result.FormatFloat(v, 2)
	case v < 100:
		return result.FormatFloat(v, 1)
	}
	return humanize.Comma(int64(math.Round(v)))
}

// displayClass formats a class name for use within a sentence: underscores become spaces, and a right-to-left name
// does not reorder the text after it.
func displayClass(class string) string { return fonts.EmbedInLTR(strings.ReplaceAll(class, "_", " ")) }

// displayFile returns the last element of an image's name, which fits below a thumbnail.
func displayFile(name string) string { return fonts.EmbedInLTR(path.Base(name)) }

// describePrediction returns a caption such as "predicted cat, 61 %".
func describePrediction(class string, probability float64) string {
	return fmt.Sprintf("predicted %s, %.0f %%", class, 100*probability)
}

// joinWithAnd returns "a, b and c".
func joinWithAnd(words []string) string {
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " and " + words[n-1]
	}
	return strings.Join(words, "")
}

// formatSigned formats a difference with its sign.
func formatSigned(v float64, decimals int) string {
	text := result.FormatFloat(v, decimals)
	if v > 0 {
		text = "+" + text
	}
	return strings.Replace(text, "-", "−", 1)
}
