package report

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"mp/internal/fonts"
)

// style is the typography of a paragraph.
type style struct {
	size, leading float64
	color         rgb
	indent        float64 // of all lines
}

func bodyStyle() style { return style{size: bodySize, leading: bodyLeading, color: textColor()} }

// fragment is a part of a line in one style.
type fragment struct {
	text  string
	span  Span
	width float64
}

// canAppend reports whether a word can be drawn together with f. One character that the Go fonts lack changes the
// font of an entire fragment, but right-to-left text must stay in one to be reordered.
func (f fragment) canAppend(word string, sp Span) bool {
	if f.span != sp {
		return false
	}
	_, isCovered := fonts.Normalize(f.text)
	_, isWordCovered := fonts.Normalize(word)
	hasRightToLeft := !isCovered && fonts.EmbedInLTR(f.text) != f.text
	return isCovered == isWordCovered || hasRightToLeft
}

// setFont selects the font and text colour.
func (s *typesetter) setFont(family, weight string, size float64, t rgb) {
	s.pdf.SetFont(family, weight, size)
	s.pdf.SetTextColor(t.r, t.g, t.b)
}

// setSpanFont selects the font of a span.
func (s *typesetter) setSpanFont(sp Span, st style) {
	switch {
	case sp.Code:
		s.setFont(fontMono, "", st.size*.9, st.color)
	case sp.Strong && sp.Emphasis:
		s.setFont(fontText, bold+italic, st.size, st.color)
	case sp.Emphasis:
		s.setFont(fontText, italic, st.size, st.color)
	case sp.Strong:
		s.setFont(fontText, bold, st.size, st.color)
	default:
		s.setFont(fontText, "", st.size, st.color)
	}
}

// stripControl replaces tabs and line feeds with spaces, and removes other control characters and
// invalid UTF-8.
func stripControl(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case r < ' ' || r == utf8.RuneError:
			return -1
		}
		return r
	}, text)
}

// truncate shortens text with an ellipsis to fit width in the current font.
func (s *typesetter) truncate(text string, width float64) string {
	text = stripControl(text)
	if stringWidth(s.pdf, text) <= width {
		return text
	}
	runes := []rune(text)
	runes = runes[:min(len(runes), int(width)+1)] // no character is narrower than a point
	for len(runes) > 1 && stringWidth(s.pdf, string(runes)+"…") > width {
		runes = runes[:len(runes)-1]
	}
	return string(runes) + "…"
}

// wrapLines wraps spans to width. It breaks words that are wider than a line.
func (s *typesetter) wrapLines(spans []Span, st style, width float64) [][]fragment {
	var out [][]fragment
	var line []fragment
	used := 0.
	end := func() {
		if n := len(line); n > 0 {
			line[n-1].text = strings.TrimRight(line[n-1].text, " ")
		}
		out = append(out, line)
		line = nil
		used = 0
	}

	put := func(word string, sp Span) {
		w := stringWidth(s.pdf, word)
		if n := len(line); n > 0 && line[n-1].canAppend(word, sp) {
			line[n-1].text += word
			w = stringWidth(s.pdf, line[n-1].text) - line[n-1].width
			line[n-1].width += w
		} else {
			line = append(line, fragment{word, sp, w})
		}
		used += w
	}

	for _, sp := range spans {
		s.setSpanFont(sp, st)
		for _, word := range splitWords(stripControl(sp.Text)) {
			bare := strings.TrimRight(word, " ")
			if used > 0 && used+stringWidth(s.pdf, bare) > width {
				end()
				s.setSpanFont(sp, st)
				if bare == "" {
					continue
				}
			}
			for stringWidth(s.pdf, bare) > width && utf8.RuneCountInString(bare) > 1 {
				cut := s.breakOffset(bare, width)
				put(bare[:cut], sp)
				end()
				s.setSpanFont(sp, st)
				bare = bare[cut:]
				word = word[cut:]
			}
			put(word, sp)
		}
		if sp.EndsLine {
			end()
		}
	}

	if len(line) > 0 {
		end()
	}
	return out
}

// breakOffset returns how many bytes of word fit in width, at least one rune. It prefers to break
// after a path separator or punctuation.
func (s *typesetter) breakOffset(word string, width float64) int {
	last := 0
	preferred := 0
	for i, r := range word {
		n := i + utf8.RuneLen(r)
		if stringWidth(s.pdf, word[:n]) > width {
			break
		}
		last = n
		if strings.ContainsRune("/-_,.", r) {
			preferred = n
		}
	}

	if preferred > last/2 {
		last = preferred
	}
	if last == 0 {
		_, last = utf8.DecodeRuneInString(word)
	}
	return last
}

// splitWords splits text after each run of spaces.
func splitWords(text string) []string {
	var out []string
	for text != "" {
		n := len(text)
		if i := strings.IndexByte(text, ' '); i >= 0 {
			n = len(text) - len(strings.TrimLeft(text[i:], " "))
		}
		out = append(out, text[:n])
		text = text[n:]
	}
	return out
}

// drawParagraph draws spans at the current position, across pages if necessary. The first two lines
// stay together.
func (s *typesetter) drawParagraph(spans []Span, st style) {
	st.indent += s.indent
	lines := s.wrapLines(spans, st, textWidth-st.indent)
	s.ensureSpace(float64(min(len(lines), 2)) * st.leading)
	for _, line := range lines {
		s.ensureSpace(st.leading)
		s.drawLine(line, st, marginSide+st.indent)
		s.y += st.leading
	}
	s.pageEmpty = s.pageEmpty && len(lines) == 0
}

// drawLine draws one line with its top at the current position.
func (s *typesetter) drawLine(line []fragment, st style, x float64) {
	base := s.y + st.leading*.5 + st.size*.36
	for _, p := range line {
		s.setSpanFont(p.span, st)
		drawText(s.pdf, x, base, p.text)
		if p.span.URL != "" {
			s.pdf.LinkString(x, s.y, p.width, st.leading, p.span.URL)
		}
		x += p.width
	}
	s.pageEmpty = false
}

func (s *typesetter) drawList(l List) {
	var nested NestedList
	for _, item := range l.Items {
		nested.Items = append(nested.Items, []Block{Paragraph{item}})
	}
	s.drawNestedList(nested)
}

func (s *typesetter) drawNestedList(l NestedList) {
	for i, item := range l.Items {
		marker := "•"
		if l.Ordered {
			marker = fmt.Sprint(l.Start+i, ".")
		}

		s.ensureSpace(2 * bodyLeading)
		s.drawLine([]fragment{{text: marker}}, bodyStyle(), marginSide+s.indent+2)
		if len(item) == 0 {
			s.y += bodyLeading
		}
		s.drawIndented(item, min(stringWidth(s.pdf, marker)+9, 36))
		s.y -= 3 // items are closer than paragraphs
	}
	s.y += 4
}

func (s *typesetter) drawIndented(blocks []Block, indent float64) {
	s.indent += indent
	s.drawBlocks(blocks)
	s.indent -= indent
}

// wrapAnywhere splits a line into pieces that fit, without adding or removing characters.
func wrapAnywhere(line string, fits func(string) bool) (pieces []string) {
	start := 0
	for i, r := range line {
		if i > start && !fits(line[start:i+utf8.RuneLen(r)]) {
			pieces = append(pieces, line[start:i])
			start = i
		}
	}
	return append(pieces, line[start:])
}

// drawCode draws preformatted text on a shaded background. wrap splits long lines.
func (s *typesetter) drawCode(text string, wrap func(line string, fits func(string) bool) []string) {
	const lead, pad = 12., 9.
	var lines []string
	s.setFont(fontMono, "", monoSize, textColor())
	fits := func(line string) bool { return stringWidth(s.pdf, line) <= textWidth-s.indent-2*pad }
	for line := range strings.SplitSeq(strings.ReplaceAll(text, "\t", "    "), "\n") {
		lines = append(lines, wrap(stripControl(line), fits)...)
	}

	for len(lines) > 0 {
		s.ensureSpace(3*lead + 2*pad)
		n := min(len(lines), max(1, int((pageEnd-s.y-2*pad)/lead)))
		s.drawBackground(float64(n)*lead+2*pad, shadeColor())
		for i, line := range lines[:n] {
			s.setFont(fontMono, "", monoSize, textColor())
			drawText(s.pdf, marginSide+s.indent+pad, s.y+pad+float64(i)*lead+8.8, line)
		}
		s.y += float64(n)*lead + 2*pad
		s.pageEmpty = false
		lines = lines[n:]
	}
	s.y += 8
}

// drawBackground fills a band across the text width.
func (s *typesetter) drawBackground(height float64, t rgb) {
	s.pdf.SetFillColor(t.r, t.g, t.b)
	s.pdf.Rect(marginSide+s.indent, s.y, textWidth-s.indent, height, "F")
}

// drawNote draws a warning or a notice of a missing result in a shaded box.
func (s *typesetter) drawNote(n Note) {
	const pad = 7.
	st := style{size: 9, leading: 12.5, color: textColor(), indent: 12}
	label := "Missing. "
	bar := ruleColor()
	background := shadeColor()
	if n.Kind == NoteWarning {
		label = "Note. "
		bar = warningColor()
		background = warningShadeColor()
		st.color = warningColor()
	}

	lines := s.wrapLines(append([]Span{{Text: label, Strong: true}}, n.Spans...), st, textWidth-st.indent-10)
	height := float64(len(lines))*st.leading + 2*pad
	s.ensureSpace(height)

	s.y += 2
	s.drawBackground(height, background)
	s.pdf.SetFillColor(bar.r, bar.g, bar.b)
	s.pdf.Rect(marginSide, s.y, 2.5, height, "F")
	s.y += pad

	for _, line := range lines {
		s.drawLine(line, st, marginSide+st.indent)
		s.y += st.leading
	}
	s.y += pad + 6
}
