// Package quantity formats counts and durations for messages. It imports nothing of this module.
package quantity

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
)

// Count formats n with the singular or plural form of a noun.
func Count(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// Thousands formats an integer with thousands separators.
func Thousands[N int | int64 | uint64](n N) string { return humanize.Comma(int64(n)) }

// FormatDuration formats a duration in its two largest units, or with decimals below ten seconds.
func FormatDuration(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + FormatDuration(-d)
	case d < time.Second:
		return fmt.Sprintf("%.2fs", d.Seconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%.0fs", d.Seconds())
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	}
	return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
}

// Milliseconds formats s seconds in milliseconds. It returns "" for 0.
func Milliseconds(s float64) string {
	if s == 0 {
		return ""
	}
	if s >= 0.9995 { // %g would print an exponent
		return fmt.Sprintf("%.0f ms", 1000*s)
	}
	return fmt.Sprintf("%.3g ms", 1000*s)
}
