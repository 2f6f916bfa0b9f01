package table

import "testing"

func TestLayoutKeepsTextAsText(t *testing.T) {
	l := Layout{Rows: [][]string{{"a_b", "n"}, {"[x]|<i>&%$#{}~^\\--*\n", "1 ± 2"}}, Numeric: []bool{false, true}, Notes: []string{"two\nlines"}}
	for name, c := range map[string]struct{ got, want string }{
		"Markdown": {l.Markdown(), `| a\_b | n |
|---|--:|
| \[x\]\|&lt;i&gt;&amp;%\$\#{}\~^\\--\*\\n | 1 ± 2 |

two\\nlines
`},
		"LaTeX": {l.LaTeX(), `\begin{tabular}{lr}
\hline
a\_b & n \\
\hline
{[}x]\textbar{}\textless{}i\textgreater{}\&\%\$\#\{\}\textasciitilde{}\textasciicircum{}\textbackslash{}-{}-{}{*}\textbackslash{}n & 1 $\pm$ 2 \\
\hline
\end{tabular}
% two\textbackslash{}nlines
`},
	} {
		if c.got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, c.got, c.want)
		}
	}
}
