package table

import (
	"strings"

	"mp/internal/lists"
	"mp/internal/plain"
)

// Layout is a table of plain text with notes below it. Its formats escape all of that text.
type Layout struct {
	Rows    [][]string `json:"rows"`    // the first is the header
	Numeric []bool     `json:"numeric"` // for each column, whether it is right-aligned
	Notes   []string   `json:"notes"`
}

// Text returns the table for a terminal.
func (l Layout) Text() string {
	return Align("", l.Rows, l.Numeric...) + "\n" + joinEscaped(l.Notes, strings.NewReplacer(), "\n") + "\n"
}

// Markdown returns the table in GitHub Flavored Markdown.
func (l Layout) Markdown() string {
	pairs := []string{"<", "&lt;", ">", "&gt;", "&", "&amp;", "://", `\://`, "www.", `www\.`}
	for _, special := range "\\`*_[]|~$#@" {
		pairs = append(pairs, string(special), `\`+string(special))
	}
	escaper := strings.NewReplacer(pairs...)

	var b strings.Builder
	for i, row := range l.Rows {
		b.WriteString("| " + joinEscaped(row, escaper, " | ") + " |\n")
		if i == 0 {
			b.WriteString("|" + l.joinAlignments("---|", "--:|") + "\n")
		}
	}
	return b.String() + "\n" + joinEscaped(l.Notes, escaper, "\n\n") + "\n"
}

func (l Layout) joinAlignments(left, right string) string {
	var b strings.Builder
	for _, isNumeric := range l.Numeric {
		if isNumeric {
			b.WriteString(right)
		} else {
			b.WriteString(left)
		}
	}
	return b.String()
}

func joinEscaped(texts []string, escaper *strings.Replacer, separator string) string {
	escape := func(text string) string { return escaper.Replace(strings.ToValidUTF8(plain.Escape(text), "?")) }
	return strings.Join(lists.Map(texts, escape), separator)
}
