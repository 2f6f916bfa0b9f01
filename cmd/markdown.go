package cmd

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/internal/paragraph"
)

// markdownRenderer formats the pages of docs/ for a terminal. It supports headings, paragraphs,
// lists, tables and indented code.
type markdownRenderer struct {
	width int
	color bool
}

// Regular expressions for inline Markdown.
const (
	linkPattern     = `!?\[([^\]]*)\]\(([^)]*)\)`
	boldPattern     = `\*\*([^*]+)\*\*`
	codeSpanPattern = "`([^`]*)`"
)

// render formats a page in lines of at most r.width columns. Code and long words are not wrapped.
func (r markdownRenderer) render(page string) string {
	var b strings.Builder
	lines := strings.Split(strings.TrimRight(page, "\n"), "\n")
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		switch {
		case strings.HasPrefix(line, "    "):
			b.WriteString(r.renderCode(line) + "\n")
		case strings.HasPrefix(line, "<!--"): // marks a generated block
		case strings.HasPrefix(line, "#"):
			b.WriteString(r.style("1", strings.TrimSpace(strings.TrimLeft(line, "#"))) + "\n")
		case strings.HasPrefix(line, "|"):
			from := i
			for i+1 < len(lines) && strings.HasPrefix(lines[i+1], "|") {
				i++
			}
			b.WriteString(r.renderTable(lines[from : i+1]))
		case strings.TrimSpace(line) == "":
			b.WriteByte('\n')
		default: // a paragraph or list item
			from := i
			for i+1 < len(lines) && continuesParagraph(lines[i+1]) {
				i++
			}
			b.WriteString(r.renderParagraph(lines[from : i+1]))
		}
	}
	return b.String()
}

// continuesParagraph reports whether line belongs to the preceding paragraph or list item.
func continuesParagraph(line string) bool {
	for _, blockPrefix := range []string{"    ", "#", "|", "- ", "<!--"} {
		if strings.HasPrefix(line, blockPrefix) {
			return false
		}
	}
	return strings.TrimSpace(line) != ""
}

// renderCode dims the trailing comment of a line of shell code.
func (r markdownRenderer) renderCode(line string) string {
	comment := strings.Index(line, "  #")
	if comment < 4 {
		return line
	}
	comment = len(strings.TrimRight(line[:comment], " "))
	return line[:comment] + r.style("2", line[comment:])
}

// renderParagraph wraps a paragraph, or a list item with a hanging indent.
func (r markdownRenderer) renderParagraph(lines []string) string {
	text := strings.Join(strings.Fields(r.stripMarkup(strings.Join(lines, " "))), " ")
	if item, isItem := strings.CutPrefix(text, "- "); isItem {
		return "- " + paragraph.Wrap(item, r.width, "  ") + "\n"
	}
	return paragraph.Wrap(text, r.width, "") + "\n"
}

// renderTable aligns cells in columns. If the table is too wide, it narrows the widest columns and
// wraps their cells.
func (r markdownRenderer) renderTable(lines []string) string {
	var rows [][]string
	var width []int
	for _, line := range lines {
		cells := splitCells(line)
		if strings.Trim(strings.Join(cells, ""), "-: ") == "" {
			continue
		}
		for i, cell := range cells {
			cells[i] = r.stripMarkup(strings.TrimSpace(cell))
			if i == len(width) {
				width = append(width, 1)
			}
			width[i] = max(width[i], utf8.RuneCountInString(cells[i]))
		}
		rows = append(rows, cells)
	}

	const gap = 2
	for sumInts(width)+gap*(len(width)-1) > r.width {
		widest := 0
		for i := range width {
			if width[i] > width[widest] {
				widest = i
			}
		}
		width[widest]--
	}

	var b strings.Builder
	for _, row := range rows {
		wrapped := make([][]string, len(row))
		height := 0
		for i, cell := range row {
			wrapped[i] = wrapCell(cell, width[i])
			height = max(height, len(wrapped[i]))
		}

		for h := range height {
			var line strings.Builder
			for i := range row {
				part := ""
				if h < len(wrapped[i]) {
					part = wrapped[i][h]
				}
				line.WriteString(part + strings.Repeat(" ", max(width[i]-utf8.RuneCountInString(part), 0)+gap))
			}
			b.WriteString(strings.TrimRight(line.String(), " ") + "\n")
		}
	}
	return b.String()
}

// wrapCell wraps a table's cell. It breaks a word that is wider than the column, such as a path.
func wrapCell(cell string, width int) []string {
	var lines []string
	for line := range strings.Lines(markdownRenderer{width: width}.renderParagraph([]string{cell})) {
		for part := range slices.Chunk([]rune(strings.TrimRight(line, "\n")), width) {
			lines = append(lines, string(part))
		}
	}
	return lines
}

func sumInts(numbers []int) int {
	result := 0
	for _, n := range numbers {
		result += n
	}
	return result
}

// stripMarkup removes inline markup from text. A link becomes its label, and an image its path.
func (r markdownRenderer) stripMarkup(text string) string {
	text = regexp.MustCompile(linkPattern).ReplaceAllStringFunc(text, func(mark string) string {
		m := regexp.MustCompile(linkPattern).FindStringSubmatch(mark)
		if strings.HasPrefix(mark, "!") {
			return "(image: docs/" + m[2] + ")"
		}
		return m[1]
	})
	text = regexp.MustCompile(boldPattern).ReplaceAllString(text, "$1")
	return regexp.MustCompile(codeSpanPattern).ReplaceAllString(text, "$1")
}

// style wraps text in an ANSI SGR attribute, such as 1 for bold, if color is enabled.
func (r markdownRenderer) style(attribute, text string) string {
	if !r.color {
		return text
	}
	return "\x1b[" + attribute + "m" + text + "\x1b[0m"
}

// splitCells splits a table row at the bars that are not escaped.
func splitCells(row string) []string {
	const placeholder = "\x00"
	cells := strings.Split(strings.Trim(strings.ReplaceAll(row, `\|`, placeholder), "|"), "|")
	for i, cell := range cells {
		cells[i] = strings.ReplaceAll(cell, placeholder, "|")
	}
	return cells
}
