// Package table formats rows of text as aligned columns for terminals, or as CSV, Markdown or LaTeX.
package table

import (
	"strings"

	"github.com/rivo/uniseg"

	"mp/internal/plain"
)

// Align formats rows as indented lines with two spaces between columns. Column i is right-aligned
// if right[i] is true, and otherwise left-aligned. Widths are those on a terminal, where a Chinese character
// takes two columns. Control characters are escaped and trailing spaces removed.
func Align(indent string, rows [][]string, right ...bool) string {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], uniseg.StringWidth(plain.Escape(cell)))
		}
	}

	var b strings.Builder
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cell = plain.Escape(cell)
			pad := strings.Repeat(" ", widths[i]-uniseg.StringWidth(cell))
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
