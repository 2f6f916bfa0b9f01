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
	fairTextWidth   = 14 // that a text column claims before the figures are divided among several tables
	minFiguresWidth = 34 // two means with their deviations, and a count
)

// LaTeX returns a float that needs no package, or a longtable if the rows exceed a page. The first note is the caption,
// and the others are comments. Text columns come first, and wrap. Figures that exceed the width continue in further tables.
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
	caption := ""
	if len(l.Notes) > 0 {
		caption = l.Notes[0]
	}

	for _, some := range l.divideFigures(labels, figures) {
		l.writeTable(&b, caption, l.fitColumns(labels, some))
		caption = "Continuation of the previous table."
	}

	for _, note := range l.Notes[min(1, len(l.Notes)):] {
		b.WriteString("% " + strings.ToValidUTF8(plain.Escape(note), "?") + "\n")
	}
	return b.String()
}

// latexColumn is a column of a Layout in one table.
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

// divideFigures returns the numeric columns of each table.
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

// The arguments of both templates are the caption, the columns' alignments, the header, the rows and the float's name.
const (
	floatTemplate = `%% \input this file anywhere. Inside a table environment of your own, it adds only the tabular.
\ifcsname @captype\endcsname\def\mpend{}\else\def\mpend{\end{%[5]s}}
\begin{%[5]s}\centering
\caption{%[1]s}\smallskip
\fi
{\footnotesize\setlength{\tabcolsep}{4pt}\renewcommand{\arraystretch}{1.15}%%
\begin{tabular}{@{}%[2]s@{}}
\hline
%[3]s\hline
%[4]s\hline
\end{tabular}}
\mpend
`
	longTemplate = `%% This table exceeds a page. Add \usepackage{longtable}, and \input it outside any table environment.
\csname if@twocolumn\endcsname\onecolumn\let\mpend\twocolumn\else\def\mpend{}\fi
{\footnotesize\setlength{\tabcolsep}{4pt}\renewcommand{\arraystretch}{1.15}%%
\begin{longtable}{@{}%[2]s@{}}
\caption{%[1]s} \\
\hline
%[3]s\hline\endfirsthead
\hline
%[3]s\hline\endhead
\hline\endfoot
%[4]s\end{longtable}}
\mpend
`
)

func (l Layout) writeTable(b *strings.Builder, caption string, columns []latexColumn) {
	var rows []string
	lines := 0
	for i, row := range l.Rows {
		cells := lists.Map(columns, func(c latexColumn) string { return c.formatCell(row[c.index]) })
		rows = append(rows, strings.Join(cells, " & ")+" \\\\\n")
		if i > 0 {
			lines += slices.Max(lists.Map(columns, func(c latexColumn) int { return c.estimateLines(row[c.index]) }))
		}
	}

	template := floatTemplate
	if lines > pageLines {
		template = longTemplate
	}
	float := "table"
	if sumWidths(columns) > narrowWidth {
		float = "table*"
	}
	alignments := strings.Join(lists.Map(columns, latexColumn.formatAlignment), "")
	fmt.Fprintf(b, template, escapeLaTeX(caption), alignments, rows[0], strings.Join(rows[1:], ""), float)
}

func (c latexColumn) estimateLines(cell string) int {
	length := utf8.RuneCountInString(cell)
	if length <= c.width {
		return 1
	}
	return 1 + length*5/4/c.width // ragged lines are not full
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
