package report

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/ast"

	"mp/internal/bounded"
	"mp/internal/textfile"
)

const maxTextBytes = 256 << 10

// Text is what the user wrote for a report. The zero value adds nothing.
type Text struct {
	Remarks []string // about content that is not formatted as the user may expect

	title   string
	authors []Author
	parts   []textPart
}

// textPart is a heading of the user's, and what follows it.
type textPart struct {
	heading string // empty before the first one
	blocks  []Block
}

// ReadText reads a Markdown file and the images that it refers to. Errors wrap ErrConfig.
func ReadText(path string) (Text, error) {
	content, err := bounded.ReadFile(path, maxTextBytes)
	if err != nil {
		return Text{}, fmt.Errorf("%w: --text: %w", ErrConfig, err)
	}

	text, err := parseText(content, filepath.Dir(path))
	if err != nil {
		return Text{}, fmt.Errorf("%w: --text %s: %w", ErrConfig, path, err)
	}
	for i, remark := range text.Remarks {
		text.Remarks[i] = path + ": " + remark
	}
	return text, nil
}

var frontMatter = regexp.MustCompile(`^\s*---\s*\n[\w-]+:`)

// nonBreakingMarker matches the start of a heading or list item as pasted from a word processor.
var nonBreakingMarker = regexp.MustCompile(`(?m)^( *(?:#+|[-*+]|\d+\.))\x{a0}`)

// parseText converts Markdown whose images are relative to dir.
func parseText(content []byte, dir string) (Text, error) {
	source, err := textfile.Decode(content)
	switch {
	case strings.HasPrefix(string(content), "PK\x03") || strings.ContainsRune(source, 0):
		return Text{}, fmt.Errorf("not a text file: save it as Markdown")
	case err != nil:
		return Text{}, err
	case strings.TrimSpace(source) == "":
		return Text{}, fmt.Errorf("the file is empty: `mp help reports` has an example")
	case frontMatter.MatchString(source):
		return Text{}, fmt.Errorf(`YAML front matter is not supported: start with "# Title", and list the authors under "## Authors"`)
	}

	source = nonBreakingMarker.ReplaceAllString(source, "$1 ")
	c := &converter{source: []byte(source), dir: dir}
	text := c.splitIntoParts(parseMarkdown(c.source))
	text.extractAuthors()
	text.Remarks = c.remarks
	return text, c.err
}

// splitIntoParts starts a part at each heading of level 1 or 2, except for the title.
func (c *converter) splitIntoParts(document ast.Node) Text {
	text := Text{parts: []textPart{{}}}
	for node := range childrenOf(document) {
		heading, isHeading := node.(*ast.Heading)
		if !isHeading || heading.Level > 2 {
			last := &text.parts[len(text.parts)-1]
			last.blocks = append(last.blocks, c.convertBlock(node, 0)...)
			continue
		}

		name := joinSpans(c.convertInlines(heading, Span{}))
		isFirst := text.title == "" && len(text.parts) == 1
		switch {
		case name == "":
			c.fail(heading, "the heading is empty")
		case isFirst && heading.Level == 1:
			text.title = name
		default:
			text.parts = append(text.parts, textPart{heading: name})
		}
	}
	return text
}

// extractAuthors takes the authors from the part on them, if that is a list of "name: contribution". Anything else
// there remains a section.
func (t *Text) extractAuthors() {
	i := slices.IndexFunc(t.parts, func(p textPart) bool { return findTopic(p.heading).section == sectionAuthors })
	if i < 0 || len(t.parts[i].blocks) == 0 {
		return
	}
	list, isList := t.parts[i].blocks[0].(NestedList)
	if !isList {
		return
	}

	var authors []Author
	for _, item := range list.Items {
		if len(item) != 1 {
			return
		}
		paragraph, isParagraph := item[0].(Paragraph)
		if !isParagraph {
			return
		}
		name, contribution, _ := strings.Cut(joinSpans(paragraph.Spans), ": ")
		authors = append(authors, Author{Name: name, Contribution: contribution})
	}

	t.authors = authors
	t.parts[i].blocks = t.parts[i].blocks[1:]
	if len(t.parts[i].blocks) == 0 {
		t.parts = slices.Delete(t.parts, i, i+1)
	}
}

// discusses reports whether there is text under one of a topic's headings.
func (t Text) discusses(subject topic) bool {
	if subject.section == sectionAuthors && len(t.authors) > 0 {
		return !slices.ContainsFunc(t.authors, func(a Author) bool { return a.Contribution == "" })
	}
	return slices.ContainsFunc(t.parts, func(p textPart) bool { return subject.hasHeading(p.heading) && len(p.blocks) > 0 })
}

// isSameHeading ignores case, punctuation, spaces and a leading number.
func isSameHeading(a, b string) bool {
	normalize := func(heading string) string {
		words := strings.FieldsFunc(heading, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
		return strings.TrimLeftFunc(strings.Join(words, ""), unicode.IsDigit)
	}
	return strings.EqualFold(normalize(a), normalize(b))
}

// insertText adds the user's title, authors and text to the generated sections.
func (b *builder) insertText() {
	b.doc.Title = cmp.Or(b.text.title, b.doc.Title)
	b.doc.Authors = b.text.authors

	generated := b.doc.Sections
	within := make([][]textPart, len(generated))
	before := make([][]Section, len(generated))
	appendix := slices.IndexFunc(generated, func(s Section) bool { return s.Appendix })

	// A section of the user's own precedes the generated one that the file discusses next.
	var pending []Section
	for n, part := range b.text.parts {
		i := findSection(generated, part.heading)
		if i < 0 {
			pending = append(pending, Section{ID: fmt.Sprint("text-", n), Title: part.heading, Level: 2, Blocks: part.blocks})
			b.doc.Remarks = append(b.doc.Remarks, fmt.Sprintf("%q matches no section of this report, so it is a section of its own.", part.heading))
			continue
		}

		if len(part.blocks) > 0 {
			within[i] = append(within[i], part)
		}
		next := min(i, appendix)
		before[next] = append(before[next], pending...)
		pending = nil
	}
	before[appendix] = append(before[appendix], pending...)

	b.doc.Sections = nil
	for i, section := range generated {
		section.Blocks = append(joinParts(within[i]), section.Blocks...)
		b.doc.Sections = append(b.doc.Sections, before[i]...)
		b.doc.Sections = append(b.doc.Sections, section)
	}
}

// findSection returns the index of the section that takes the text under a heading, or -1.
func findSection(sections []Section, heading string) int {
	if heading == "" {
		return 0
	}
	id := findTopic(heading).section
	return slices.IndexFunc(sections, func(s Section) bool {
		return s.Level == 2 && (s.ID == id || isSameHeading(s.Title, heading))
	})
}

// joinParts returns the text of one section. Several parts keep their headings.
func joinParts(parts []textPart) (blocks []Block) {
	hasHeadings := len(parts) > 1 && parts[0].heading != ""
	for _, part := range parts {
		if hasHeadings {
			blocks = append(blocks, Heading{part.heading})
		}
		blocks = append(blocks, part.blocks...)
	}

	if slices.ContainsFunc(blocks, func(b Block) bool { return blockKind(b) == "heading" }) {
		blocks = append(blocks, Heading{"Results"}) // ends the user's last subsection
	}
	return blocks
}
