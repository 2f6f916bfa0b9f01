// Package table sets rows of text in columns, for terminals.
//
// It owns the white space, and escapes control characters in cells.
package table

import (
	"strings"
	"unicode/utf8"

	"mp/internal/plain"
)

// Align returns the rows as lines that begin with indent, their columns two spaces apart: those for which right says so to the
// right, the others to the left. Lines do not end in spaces.
func Align(indent string, rows [][]string, right ...bool) string {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(plain.Escape(cell)))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cell = plain.Escape(cell)
			pad := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
			if i < len(right) && right[i] {
				cells[i] = pad + cell
			} else {
				cells[i] = cell + pad
			}
		}
		b.WriteString(strings.TrimRight(indent+strings.Join(cells, "  "), " ") + "\n")
	}
	return b.String()
}
