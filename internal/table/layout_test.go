package table

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestLayoutKeepsTextAsText(t *testing.T) {
	l := Layout{Rows: [][]string{{"a_b", "n"}, {"[x]|<i>&%$#{}~^\\--*\n", "1 ± 2"}}, Numeric: []bool{false, true}, Notes: []string{"two\nlines"}}
	for name, c := range map[string]struct{ got, want string }{
		"Markdown": {l.Markdown(), `| a\_b | n |
|---|--:|
| \[x\]\|&lt;i&gt;&amp;%\$\#{}\~^\\--\*\\n | 1 ± 2 |

two\\nlines
`},
	} {
		if c.got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, c.got, c.want)
		}
	}
}

func TestLaTeXKeepsTextAsText(t *testing.T) {
	l := Layout{
		Rows:    [][]string{{"n", "a_b"}, {"1 ± 2", "[x]|<i>&%$#{}~^\\--*\né中"}},
		Numeric: []bool{true, false},
		Notes:   []string{"ℓ∞ in %", "two\nlines"},
	}
	for _, want := range []string{
		`\caption{$\ell_\infty$ in \%}`,
		"\na\\_b & n \\\\\n",
		`{[}x]\textbar{}\textless{}i\textgreater{}\&\%\$\#\{\}\textasciitilde{}\textasciicircum{}\textbackslash{}-{}-{}{*}\textbackslash{}né{[}U+4E2D] & 1 $\pm$ 2 \\`,
		"\n% two\\nlines\n",
	} {
		if got := l.LaTeX(); !strings.Contains(got, want) {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
}

func TestLaTeXContinuesWhatExceedsAPage(t *testing.T) {
	l := Layout{Rows: make([][]string, 61), Numeric: append([]bool{false}, slices.Repeat([]bool{true}, 6)...), Notes: []string{"caption"}}
	for i := range l.Rows {
		l.Rows[i] = []string{strings.Repeat("long_name", 8)}
		for k := range 6 {
			l.Rows[i] = append(l.Rows[i], fmt.Sprintf("%02d.%02d ± 1.00", i, k))
		}
	}

	text := l.LaTeX()
	if got := strings.Count(text, `\begin{longtable}`); got != 2 {
		t.Errorf("got %d longtables, want one for each half of the figures", got)
	}
	for _, row := range l.Rows[1:] {
		for _, cell := range row[1:] {
			if n := strings.Count(text, escapeLaTeX(cell)); n != 1 {
				t.Errorf("%s appears %d times, want once", cell, n)
			}
		}
	}
}
