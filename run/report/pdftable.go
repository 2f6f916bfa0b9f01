package report

import (
	"strings"

	"mp/internal/lists"
)

// Table geometry, in points.
const (
	cellGap     = 9.
	rowPad      = 3.2
	minFontSize = 6.2
)

// tableLayout is a table with its font size and column widths.
type tableLayout struct {
	Table
	style  style
	widths []float64
}

// drawTable draws a table, repeating its header on every page.
func (s *typesetter) drawTable(t Table) {
	if len(t.Columns) == 0 {
		return
	}

	k := s.layoutTable(t)
	s.ensureSpace(s.tableMinHeight(t))
	s.y += 5
	s.drawParagraph([]Span{{Text: t.Caption}}, captionStyle())
	s.y += 3
	s.drawTableHeader(k)

	for i := range t.Rows {
		if h := s.rowHeight(k, i); s.y+h > pageEnd {
			s.newPage()
			s.drawTableHeader(k)
		}
		s.drawTableRow(k, i)
	}
	s.y += 11
}

// tableMinHeight returns the height of a table's caption, header and first rows.
func (s *typesetter) tableMinHeight(t Table) float64 {
	if len(t.Columns) == 0 {
		return 0
	}
	k := s.layoutTable(t)
	height := float64(len(s.wrapLines([]Span{{Text: t.Caption}}, captionStyle(), textWidth)))*captionLeading + 10 + s.headerHeight(k)
	for i := range min(len(t.Rows), 3) {
		height += s.rowHeight(k, i)
	}
	return height
}

// layoutTable chooses the font size and column widths. If the cells do not fit, it shrinks the
// font, and then wraps text.
func (s *typesetter) layoutTable(t Table) tableLayout {
	k := tableLayout{Table: t}
	for size := 8.2; ; size -= .4 {
		k.style = style{size: size, leading: size * 1.32, color: textColor()}
		natural, minimum := s.columnWidths(t, k.style)
		gaps := cellGap * float64(len(natural)-1)
		if total := sum(natural) + gaps; total <= textWidth {
			k.widths = natural
			return k
		}

		// Wrap text if the unbreakable content fits.
		minWidth := sum(minimum) + gaps
		canWrap := minWidth <= textWidth && (size < 7.6 || minWidth < .8*textWidth)
		if canWrap || size <= minFontSize {
			k.widths = distributeWidth(natural, minimum, textWidth-gaps)
			return k
		}
	}
}

// columnWidths returns each column's width without wrapping, and its minimum width without breaking a word or number.
func (s *typesetter) columnWidths(t Table, st style) (natural, minimum []float64) {
	natural = make([]float64, len(t.Columns))
	minimum = make([]float64, len(t.Columns))
	for i, c := range t.Columns {
		s.setFont(fontText, bold, st.size, st.color)
		for word := range strings.FieldsSeq(c.Title) {
			minimum[i] = max(minimum[i], stringWidth(s.pdf, stripControl(word)))
		}
		natural[i] = minimum[i]
		if !c.Number {
			natural[i] = max(natural[i], stringWidth(s.pdf, stripControl(c.Title)))
		}

		for r, row := range t.Rows {
			weight := ""
			if r+1 == t.Best {
				weight = bold
			}
			s.setFont(fontText, weight, st.size, st.color)
			cell := stripControl(row[i])
			wide := stringWidth(s.pdf, cell)
			natural[i] = max(natural[i], wide)
			if c.Number {
				minimum[i] = max(minimum[i], wide)
				continue
			}
			for word := range strings.FieldsSeq(cell) {
				minimum[i] = max(minimum[i], min(stringWidth(s.pdf, word), 110))
			}
		}
	}
	return natural, minimum
}

// distributeWidth gives each column its minimum, and divides the rest in proportion to how much more each needs.
func distributeWidth(natural, minimum []float64, available float64) []float64 {
	out := make([]float64, len(natural))
	spare := available - sum(minimum)
	needed := sum(natural) - sum(minimum)
	for i := range out {
		switch {
		case spare < 0: // words must break
			out[i] = minimum[i] * available / sum(minimum)
		case needed > 0:
			out[i] = minimum[i] + spare*(natural[i]-minimum[i])/needed
		default:
			out[i] = minimum[i]
		}
	}
	return out
}

func sum(v []float64) float64 {
	total := 0.
	for _, x := range v {
		total += x
	}
	return total
}

// wrapCells wraps each cell of a row into lines, and returns the height of the tallest.
func (s *typesetter) wrapCells(k tableLayout, row []string, strong bool) (out [][][]fragment, height float64) {
	for i, cell := range row {
		lines := s.wrapLines([]Span{{Text: cell, Strong: strong}}, k.style, k.widths[i]+.01)
		out = append(out, lines)
		height = max(height, float64(len(lines))*k.style.leading)
	}
	return out, height
}

func (k tableLayout) listTitles() []string {
	return lists.Map(k.Columns, func(c Column) string { return c.Title })
}

func (s *typesetter) headerHeight(k tableLayout) float64 {
	_, h := s.wrapCells(k, k.listTitles(), true)
	return h + 2*rowPad
}

func (s *typesetter) rowHeight(k tableLayout, i int) float64 {
	_, h := s.wrapCells(k, k.Rows[i], i+1 == k.Best)
	return h + 2*rowPad
}

func (s *typesetter) drawTableHeader(k tableLayout) {
	cells, h := s.wrapCells(k, k.listTitles(), true)
	s.drawCells(k, cells, h, true)
	s.y += h + 2*rowPad
	s.drawRule(k.width(), .8, textColor())
	s.pageEmpty = false
}

// width returns the total width of the table.
func (k tableLayout) width() float64 { return sum(k.widths) + cellGap*float64(len(k.widths)-1) }

func (s *typesetter) drawTableRow(k tableLayout, i int) {
	best := i+1 == k.Best
	cells, h := s.wrapCells(k, k.Rows[i], best)
	h += 2 * rowPad
	if best {
		t := shadeColor()
		s.pdf.SetFillColor(t.r, t.g, t.b)
		s.pdf.Rect(marginSide, s.y, k.width(), h, "F")
	}

	s.drawCells(k, cells, h-2*rowPad, false)
	s.y += h

	s.drawRule(k.width(), .5, ruleColor())
}

// drawCells draws the wrapped cells of a row.
func (s *typesetter) drawCells(k tableLayout, cells [][][]fragment, height float64, alignBottom bool) {
	top := s.y
	x := marginSide
	for i, lines := range cells {
		s.y = top + rowPad
		if alignBottom {
			s.y += height - float64(len(lines))*k.style.leading
		}
		for _, line := range lines {
			at := x
			if k.Columns[i].Number {
				wide := 0.
				for _, p := range line {
					s.setSpanFont(p.span, k.style)
					wide += stringWidth(s.pdf, p.text)
				}
				at = x + k.widths[i] - wide
			}
			s.drawLine(line, k.style, at)
			s.y += k.style.leading
		}
		x += k.widths[i] + cellGap
	}
	s.y = top
}
