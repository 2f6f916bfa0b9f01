package report

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"mp/data/layout/layouttest"
)

func wantText(t *testing.T, text string, inOrder ...string) {
	t.Helper()
	for _, want := range inOrder {
		_, rest, found := strings.Cut(text, want)
		if !found {
			t.Fatalf("no %q in\n%s", want, text)
		}
		text = rest
	}
}

func wantNoText(t *testing.T, text, unwanted string) {
	t.Helper()
	if strings.Contains(text, unwanted) {
		t.Errorf("%q in\n%s", unwanted, text)
	}
}

func documentWithText(t *testing.T, source string) (*Document, Text) {
	t.Helper()
	text, err := parseText([]byte(source), "testdata/run/report/attack")
	if err != nil {
		t.Fatal(err)
	}
	d, _, err := Make(Request{Runs: []Input{{Directory: "testdata/run"}}, Text: text})
	if err != nil {
		t.Fatal(err)
	}
	return d, text
}

const sampleText = `# A <b>title
Preamble.
## Team
- **First Author**: all: really
- Zoë
## Method
Own section.
## 3. training CURVES
On curves.
## Attacks
On attacks.
## Error analysis
On errors.
## Conclusion
The end.
`

func TestTextIsPlacedByHeading(t *testing.T) {
	d, _ := documentWithText(t, sampleText)
	wantText(t, textOf(t, htmlOf(t, d)), "# A <b>title", "First Author: all: really\nZoë\n", "## 1 Summary\nPreamble.",
		"## 2 Method\nOwn section.", "## 3 Training curves\nOn curves.", "Adversarial robustness\nOn attacks.",
		"Conclusion\nThe end.\n## A Appendix: Error analysis\nOn errors.")
	wantText(t, strings.Join(d.Remarks, "\n"), `"Method" matches no section`, `"Conclusion"`)
}

func TestTextEncodingsAreEquivalent(t *testing.T) {
	_, want := documentWithText(t, sampleText)
	for _, source := range []string{"\ufeff" + sampleText, strings.ReplaceAll(sampleText, "\n", "\r\n"), layouttest.UTF16LE(sampleText),
		strings.ReplaceAll(sampleText, "# ", "#\u00a0")} {
		if _, got := documentWithText(t, source); !reflect.DeepEqual(got, want) {
			t.Errorf("%.20q: got %+v, want %+v", source, got, want)
		}
	}
}

// markdownCase is a source, a part of its HTML, and a part of its remark.
type markdownCase struct{ source, html, remark string }

func markdownCases() []markdownCase {
	return []markdownCase{
		{"***w1*** `w2\\*`", `<strong><em>w1</em></strong> <code>w2\*</code>`, ""},
		{"w1\\*&amp;\\&amp;  \nw2", "w1*&amp;&amp;amp; <br>w2", ""},
		{"3*3*64 and 2**8 or 2**9", "3*3*64 and 2**8 or 2**9", ""},
		{"3. w1\n   - w2\n\n     > w3\n4. w4", `<ol start="3">`, ""},
		{"### w1\n***\n```py\n\tw2\n## w3\n```", "\tw2\n## w3</code>", ""},
		{`[w1](https://example.com/w2 "w3") <https://example.com/w4>`, `<a href="https://example.com/w2">w1</a>`, ""},
		{"[w1](javascript:w2)", "<p>w1 (javascript:w2)</p>", ""},
		{`w1 ![w2](pgd.png "w3") w4`, "<figcaption>w2 (w3)</figcaption>", ""},
		{"| w1 | w2 |\n|---|--:|\n| **w3** | w4 \\| w5 |\n| w6 |\n| w7 | |", `<td class="number">w4 | w5</td>`, "line 3: tables are shown without"},
		{"w1\n\n<script>\nw2\n</script>", "&lt;script&gt;\nw2\n&lt;/script&gt;", "line 3: HTML"},
		{"w1 <i title=w2> <!-- w3 -->", "&lt;i title=w2&gt;", "HTML"},
		{"$5 or $6, $w1 *a* \\{$", `$5 or $6, <code>$w1 *a* \{$</code>`, "formulas"},
		{"$$\nw1 \\\\ w2\n$$ w3 $$ w4\nw5", `w1 \\ w2`, "formulas"},
		{"w1[^1]\n\n[^1]: w2\n\n[w3]: w4", "[w3]: w4", "footnotes"},
		{"## Authors\nw1 and w2\n- w3", "w1 and w2", ""},
	}
}

// drawnText returns the content of an uncompressed PDF, in which ASCII text can be searched.
func drawnText(t *testing.T, d *Document) string {
	t.Helper()
	s := newTypesetter(d, nil, 0)
	s.pdf.SetCompression(false)
	s.drawDocument()
	var b bytes.Buffer
	if err := s.pdf.Output(&b); err != nil {
		t.Fatal(err)
	}
	drawn := regexp.MustCompile(`Td \(.*\) Tj`).FindAllString(b.String(), -1)
	return strings.ReplaceAll(strings.Join(drawn, "\n"), "\x00", "")
}

func TestMarkdownLosesNoText(t *testing.T) {
	for _, c := range markdownCases() {
		t.Run(c.source, func(t *testing.T) {
			d, text := documentWithText(t, c.source)
			page := htmlOf(t, d)
			wantText(t, page[strings.Index(page, "<main>"):strings.Index(page, "Chosen options")]+textOf(t, page), c.html)

			words := regexp.MustCompile(`w\d`).FindAllString(c.source, -1)
			wantText(t, textOf(t, page), words...)
			wantText(t, drawnText(t, d), words...)

			remarks := strings.Join(text.Remarks, "\n")
			wantText(t, remarks, c.remark)
			if c.remark == "" {
				wantNoText(t, remarks, "line")
			}
		})
	}
}

func TestInvalidTextIsRejected(t *testing.T) {
	for source, want := range map[string]string{
		" \n":                               "is empty",
		"PK\x03\x04":                        "not a text file",
		"caf\xe9":                           "save the file as UTF-8",
		"---\ntitle: a\n---":                "front matter",
		"a\n\n![](none.png)":                "line 3: image none.png: file not found",
		"![](text.md)":                      "neither PNG nor JPEG",
		"![](https://example.com/a.png)":    "save it next to the text",
		"*![](a.png)*":                      "paragraph of its own",
		"| a |\n|---|\n| b | c |":           "line 3: the row has more cells",
		strings.Repeat("> ", 11) + "a":      "nested at most",
		strings.Repeat("a", maxTextBytes+1): "limit",
		"| a |\n|---|\n" + strings.Repeat("b", 501):                "at most 500 characters",
		strings.Repeat("|a", 13) + "\n" + strings.Repeat("|-", 13): "at most 12 columns",
	} {
		t.Run(want, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "text.md")
			if err := os.WriteFile(path, []byte(source), 0o644); err != nil {
				t.Fatal(err)
			}
			_, err := ReadText(path)
			if !errors.Is(err, ErrConfig) {
				t.Fatalf("got %v, want ErrConfig", err)
			}
			wantText(t, err.Error(), want)
		})
	}
}

// Every word of an accepted text is kept, except in the name of an image or of a code block's language.
func FuzzTextKeepsWords(f *testing.F) {
	for _, c := range markdownCases() {
		f.Add(c.source)
	}
	hasHiddenWords := regexp.MustCompile("!\\[|```|~~~|\x00|^\uFFFD")
	word := regexp.MustCompile(`w\d`)
	f.Fuzz(func(t *testing.T, source string) {
		if hasHiddenWords.MatchString(source) {
			return
		}
		text, err := parseText([]byte(source), "")
		if err != nil {
			return
		}
		for _, w := range word.FindAllString(source, -1) {
			wantText(t, fmt.Sprint(text), w)
		}
	})
}

func TestSymbolDoesNotChangeTheFontOfItsLine(t *testing.T) {
	d, _ := documentWithText(t, "w1 ∇ w2")
	wantText(t, drawnText(t, d), "w1", "w2")
}
