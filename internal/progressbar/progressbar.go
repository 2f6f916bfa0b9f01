// Package progressbar draws every progress bar of mp and its build. A bar always fits on one line of its terminal,
// because a line that wraps cannot be overwritten.
package progressbar

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"mp/internal/plain"
)

// Bar is the content of a progress bar.
type Bar struct {
	Title       string   // shortened in the middle if necessary
	Done, Total int64    // a Total of 0 is unknown, and omits the percentage and the gauge
	Details     []string // most important first; those that do not fit are omitted
}

const (
	defaultColumns = 80
	minGaugeWidth  = 6 // including its brackets
	eraseLine      = "\r\x1b[K"
)

// Relay is the output of a program that displays bars itself. Each state of a bar is a line with the prefix
// "progress: ", and the prefix alone clears it.
type Relay struct{ io.Writer }

const relayPrefix = "progress: "

// IsRelay reports whether w is a Relay.
func IsRelay(w io.Writer) bool {
	_, ok := w.(Relay)
	return ok
}

// Draw replaces the terminal's current line with b. It ignores write errors, which must not stop the work.
func (b Bar) Draw(terminal io.Writer) {
	replaceLine(terminal, b.format(countColumns(terminal)))
}

// Clear erases the terminal's current line.
func Clear(terminal io.Writer) { replaceLine(terminal, "") }

func replaceLine(terminal io.Writer, text string) {
	if IsRelay(terminal) {
		fmt.Fprintln(terminal, relayPrefix+text)
		return
	}
	fmt.Fprint(terminal, eraseLine+text)
}

// countColumns returns the terminal's current width, which changes with its window.
func countColumns(terminal io.Writer) int {
	f, ok := terminal.(*os.File)
	if !ok {
		return defaultColumns
	}
	columns, _, err := term.GetSize(int(f.Fd()))
	if err != nil || columns <= 0 {
		return defaultColumns
	}
	return columns
}

// format returns the line of b. The widths of the title and the gauge do not depend on the details, so they stay in place.
func (b Bar) format(columns int) string {
	room := columns - 1 // some terminals wrap once the last column is filled
	line := shorten(plain.Escape(b.Title), room*2/5)
	appendIfFits := func(text string) bool {
		fits := measureWidth(line+text) <= room
		if fits {
			line += text
		}
		return fits
	}

	if b.Total > 0 {
		fraction := float64(min(max(b.Done, 0), b.Total)) / float64(b.Total)
		gaugeWidth := max(room/6, room/2-measureWidth(line))
		appendIfFits(fmt.Sprintf(" %3d%%", int(100*fraction)))
		if gaugeWidth >= minGaugeWidth {
			appendIfFits(" " + formatGauge(fraction, gaugeWidth))
		}
	}

	separator := " "
	for _, detail := range b.Details {
		if !appendIfFits(separator + plain.Escape(detail)) {
			break
		}
		separator = ", "
	}
	return line
}

// formatGauge returns a gauge such as "[==>   ]".
func formatGauge(fraction float64, width int) string {
	inner := width - len("[]")
	filled := strings.Repeat("=", int(fraction*float64(inner)))
	if len(filled) < inner {
		filled += ">"
	}
	return fmt.Sprintf("[%-*s]", inner, filled)
}
