package cli

import (
	"fmt"
	"io"
	"math"
	"strings"

	"mp/internal/quantity"
	"mp/internal/table"
)

// WriteTable prints rows in aligned columns under a heading. A column is right-aligned if its
// heading starts with ">", which is not printed. The last column may have any width, and a cell may
// have several lines.
func WriteTable(out io.Writer, heading []string, rows [][]string) error {
	right := make([]bool, len(heading))
	first := make([]string, len(heading))
	for i, h := range heading {
		first[i], right[i] = strings.CutPrefix(h, ">")
	}
	var all [][]string
	for _, row := range append([][]string{first}, rows...) {
		all = append(all, splitRow(row)...)
	}
	_, err := io.WriteString(out, table.Align("", all, right...))
	return err
}

// splitRow splits a row with multi-line cells into one row per line.
func splitRow(row []string) [][]string {
	var lines [][]string
	for i, cell := range row {
		for n, part := range strings.Split(cell, "\n") {
			if n == len(lines) {
				lines = append(lines, make([]string, len(row)))
			}
			lines[n][i] = part
		}
	}
	return lines
}

// formatMeasurement formats v with about three significant digits, or as an integer from 100 on. It
// returns "" if v is 0 or not finite.
func formatMeasurement(v float64) string {
	switch {
	case v == 0 || math.IsNaN(v) || math.IsInf(v, 0):
		return ""
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return quantity.Thousands(uint64(math.Round(v)))
}

// formatPercent formats part as a percentage of total. It returns "" if total is 0.
func formatPercent(part, total uint64) string {
	if total == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f %%", 100*float64(part)/float64(total))
}
