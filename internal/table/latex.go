package table

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/internal/lists"
	"mp/internal/paragraph"
	"mp/internal/plain"
)

// The size of a page of LaTeX's article class, in characters and lines of \footnotesize.
const (
	pageWidth       = 78
	pageLines       = 44 // without the caption
	columnGap       = 2
	narrowWidth     = 50 // fits in one of two columns
	minTextWidth    = 7
	fairTextWidth   = 14 // that a text column claims before the figures are divided among several floats
	minFiguresWidth = 34 // two means with their deviations, and a count
)

// LaTeX returns floats that need no package. The first note is the caption, and the others are comments. Text columns
// come first, and wrap. If the figures or the rows exceed a page, they continue in further floats.
func (l Layout) LaTeX() string {
	var labels, figures []int // columns
	for i, isNumeric := range l.Numeric {
		if isNumeric {
			figures = append(figures, i)
		} else {
			labels = append(labels, i)
		}
	}

	var b strings.Builder
	b.WriteString("% \\input this file anywhere. Inside a table environment of your own, it adds only the tabular.\n")
	caption := ""
	if len(l.Notes) > 0 {
		caption = l.Notes[0]
	}

	for _, some := range l.divideFigures(labels, figures) {
		columns := l.fitColumns(labels, some)
		for _, rows := range l.divideRows(columns) {
			writeFloat(&b, caption, columns, slices.Concat(l.Rows[:1], rows))
			caption = "Continuation of the previous table."
		}
	}

	for _, note := range l.Notes[min(1, len(l.Notes)):] {
		b.WriteString("% " + strings.ToValidUTF8(plain.Escape(note), "?") + "\n")
	}
	return b.String()
}

// latexColumn is a column of a Layout in one float.
type latexColumn struct {
	index     int
	width     int // in characters
	isNumeric bool
	wraps     bool
}

// measureColumn returns the width of a column's longest cell. The title of figures may have a line for each word.
func (l Layout) measureColumn(i int) int {
	cells := lists.Map(l.Rows, func(row []string) string { return row[i] })
	if l.Numeric[i] {
		cells = append(cells[1:], strings.Split(cells[0], " ")...)
	}
	return slices.Max(lists.Map(cells, utf8.RuneCountInString))
}

func (l Layout) measureColumns(columns []int) (width int) {
	for _, i := range columns {
		width += l.measureColumn(i) + columnGap
	}
	return width
}

// divideFigures returns the numeric columns of each float.
func (l Layout) divideFigures(labels, figures []int) [][]int {
	available := pageWidth
	for _, i := range labels {
		available -= min(l.measureColumn(i), fairTextWidth) + columnGap
	}
	available = max(available, minFiguresWidth)

	parts := [][]int{nil}
	for _, i := range figures {
		last := parts[len(parts)-1]
		if len(last) > 0 && l.measureColumns(last)+l.measureColumn(i)+columnGap > available {
			parts = append(parts, nil)
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], i)
	}
	return parts
}

// fitColumns narrows the text columns until the table fits the page. Each keeps a share that grows with its text.
func (l Layout) fitColumns(labels, figures []int) []latexColumn {
	columns := lists.Map(slices.Concat(labels, figures), func(i int) latexColumn {
		return latexColumn{index: i, width: l.measureColumn(i), isNumeric: l.Numeric[i]}
	})

	natural := lists.Map(labels, l.measureColumn)
	for len(labels) > 0 && sumWidths(columns) > pageWidth {
		widest := 0
		slack := func(k int) float64 { return float64(columns[k].width-minTextWidth) / math.Sqrt(float64(natural[k]+1)) }
		for k := range labels {
			if slack(k) > slack(widest) {
				widest = k
			}
		}
		if slack(widest) <= 0 {
			break
		}
		columns[widest].width--
		columns[widest].wraps = true
	}
	return columns
}

func sumWidths(columns []latexColumn) (width int) {
	for _, c := range columns {
		width += c.width + columnGap
	}
	return width
}

// divideRows returns the rows of each float, without the header.
func (l Layout) divideRows(columns []latexColumn) [][][]string {
	var all []latexColumn
	for i, isNumeric := range l.Numeric {
		all = append(all, latexColumn{index: i, isNumeric: isNumeric})
	}

	parts := [][][]string{nil}
	used := 0
	for _, row := range l.Rows[1:] {
		if !hasFigure(row, columns) && hasFigure(row, all) { // another float has it
			continue
		}
		lines := slices.Max(lists.Map(columns, func(c latexColumn) int { return c.estimateLines(row[c.index]) }))
		if used > 0 && used+lines > pageLines {
			parts = append(parts, nil)
			used = 0
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], row)
		used += lines
	}
	return parts
}

func hasFigure(row []string, columns []latexColumn) bool {
	return slices.ContainsFunc(columns, func(c latexColumn) bool { return c.isNumeric && row[c.index] != "–" })
}

func (c latexColumn) estimateLines(cell string) int {
	length := utf8.RuneCountInString(cell)
	if length <= c.width {
		return 1
	}
	return 1 + length*5/4/c.width // ragged lines are not full
}

func writeFloat(b *strings.Builder, caption string, columns []latexColumn, rows [][]string) {
	float := "{table}"
	if sumWidths(columns) > narrowWidth {
		float = "{table*}"
	}
	fmt.Fprintf(b, "\\ifcsname @captype\\endcsname\\def\\mpend{}\\else\\def\\mpend{\\end%s}\n\\begin%[1]s\\centering\n", float)
	fmt.Fprintf(b, "\\caption{%s}\\smallskip\n\\fi\n", escapeLaTeX(caption))

	b.WriteString("{\\footnotesize\\setlength{\\tabcolsep}{4pt}\\renewcommand{\\arraystretch}{1.15}%\n")
	fmt.Fprintf(b, "\\begin{tabular}{@{}%s@{}}\n\\hline\n", strings.Join(lists.Map(columns, latexColumn.formatAlignment), ""))
	for i, row := range rows {
		cells := lists.Map(columns, func(c latexColumn) string { return c.formatCell(row[c.index]) })
		b.WriteString(strings.Join(cells, " & ") + " \\\\\n")
		if i == 0 {
			b.WriteString("\\hline\n")
		}
	}
	b.WriteString("\\hline\n\\end{tabular}}\n\\mpend\n")
}

func (c latexColumn) formatAlignment() string {
	if c.isNumeric {
		return "r"
	}
	return "l"
}

func (c latexColumn) formatCell(text string) string {
	safeWidth := c.width
	if c.wraps {
		safeWidth = c.width * 5 / 6 // some letters are wider than the average
	}
	switch {
	case utf8.RuneCountInString(text) <= safeWidth:
		return escapeLaTeX(text)
	case c.isNumeric: // a title
		lines := strings.Split(paragraph.Wrap(text, c.width, ""), "\n")
		return `\begin{tabular}[t]{@{}r@{}}` + strings.Join(lists.Map(lines, escapeLaTeX), `\\`) + `\end{tabular}`
	}
	const emPerCharacter = 0.5
	text = escapeLaTeX(hintBreaks(text, safeWidth))
	return fmt.Sprintf(`\parbox[t]{%gem}{\raggedright\strut %s\strut}`, emPerCharacter*float64(c.width), text)
}
