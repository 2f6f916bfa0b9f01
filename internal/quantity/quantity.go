// Package quantity formats counts, sizes and durations for messages. It imports nothing of this module.
package quantity

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
)

// Count formats n with a noun: "1 class", "1,000 classes". A plural is needed only if it is irregular, as in "images are".
func Count(n int, singular string, plural ...string) string {
	return english.Plural(n, singular, strings.Join(plural, " "))
}

// Thousands formats an integer with thousands separators.
func Thousands[N int | int64 | uint64](n N) string { return humanize.Comma(int64(n)) }

// FormatSize formats the size of files with three digits, in units such as MB.
func FormatSize(bytes int64) string { return humanize.BytesN(uint64(max(bytes, 0)), 3) }

// FormatMemory is like FormatSize, in units such as MiB.
func FormatMemory(bytes int64) string { return humanize.IBytesN(uint64(max(bytes, 0)), 3) }

// FormatDuration formats a duration in its two largest units, or with decimals below ten seconds: 0.62s, 12s, 4m05s, 2d04h.
func FormatDuration(d time.Duration) string {
	s := int64(d.Round(time.Second) / time.Second)
	switch {
	case d < 0:
		return "-" + FormatDuration(-d)
	case 0 < d && d < 10*time.Millisecond:
		return fmt.Sprintf("%.3fs", d.Seconds())
	case d < time.Second:
		return fmt.Sprintf("%.2fs", d.Seconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		return fmt.Sprintf("%dm%02ds", s/60, s%60)
	case s < 24*3600:
		return fmt.Sprintf("%dh%02dm", s/3600, s%3600/60)
	}
	return fmt.Sprintf("%dd%02dh", s/86400, s%86400/3600)
}

// FormatSeconds is like FormatDuration. It returns "?" if s is NaN, negative or more than decades.
func FormatSeconds(s float64) string {
	if math.IsNaN(s) || s < 0 || s > 1e9 {
		return "?"
	}
	return FormatDuration(time.Duration(s * float64(time.Second)))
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
