package report

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	tableast "github.com/yuin/goldmark/extension/ast"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/text"
	"github.com/yuin/goldmark/util"
)

// Limits that keep the user's text within a page of the PDF, and its images within memory.
const (
	maxNesting        = 10
	maxTableColumns   = 12
	maxCellRunes      = 500
	maxTextImageBytes = 256 << 20
)

// parseMarkdown parses CommonMark with tables. It leaves link definitions as text, because they would swallow
// footnotes and entries of a bibliography.
func parseMarkdown(source []byte) ast.Node {
	return parser.NewParser(
		parser.WithBlockParsers(parser.DefaultBlockParsers()...),
		parser.WithInlineParsers(parser.DefaultInlineParsers()...),
		parser.WithInlineParsers(util.Prioritized(formulaParser{}, 0)),
		parser.WithParagraphTransformers(util.Prioritized(extension.NewTableParagraphTransformer(), 0)),
		parser.WithASTTransformers(util.Prioritized(extension.NewTableASTTransformer(), 0)),
	).Parse(text.NewReader(source))
}

// converter turns parsed Markdown into blocks, so that HTML and PDF show the same.
type converter struct {
	source     []byte
	dir        string // of relative images
	imageBytes int
	remarks    []string
	err        error // the first
}

func childrenOf(node ast.Node) iter.Seq[ast.Node] {
	return func(yield func(ast.Node) bool) {
		child := node.FirstChild()
		for child != nil && yield(child) {
			child = child.NextSibling()
		}
	}
}

// locate prefixes a message with the node's line.
func (c *converter) locate(node ast.Node, message string) string {
	for node.Pos() < 0 && node.Parent() != nil {
		node = node.Parent()
	}
	offset := min(max(node.Pos(), 0), len(c.source))
	return fmt.Sprintf("line %d: %s", 1+bytes.Count(c.source[:offset], []byte("\n")), message)
}

func (c *converter) fail(node ast.Node, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf(c.locate(node, format), args...)
	}
}

// addRemark records the first occurrence of a message.
func (c *converter) addRemark(node ast.Node, message string) {
	if !slices.ContainsFunc(c.remarks, func(r string) bool { return strings.HasSuffix(r, message) }) {
		c.remarks = append(c.remarks, c.locate(node, message))
	}
}

const remarkHTML = "HTML, including comments, is shown as written."

func (c *converter) convertBlock(node ast.Node, depth int) []Block {
	switch node := node.(type) {
	case *ast.Heading:
		return []Block{Heading{joinSpans(c.convertInlines(node, Span{}))}}
	case *ast.Paragraph, *ast.TextBlock:
		return c.convertParagraph(node)
	case *ast.CodeBlock, *ast.FencedCodeBlock:
		return []Block{newListing(node.Lines().Value(c.source))}
	case *ast.HTMLBlock:
		c.addRemark(node, remarkHTML)
		lines := node.Lines().Value(c.source)
		if node.HasClosure() {
			lines = slices.Concat(lines, node.ClosureLine.Value(c.source))
		}
		return []Block{newListing(lines)}
	case *ast.ThematicBreak:
		return []Block{Rule{}}
	case *ast.Blockquote:
		return []Block{Quote{c.convertChildren(node, depth+1)}}
	case *ast.List:
		list := NestedList{Ordered: node.IsOrdered(), Start: node.Start}
		for item := range childrenOf(node) {
			list.Items = append(list.Items, c.convertChildren(item, depth+1))
		}
		return []Block{list}
	case *tableast.Table:
		return []Block{c.convertTable(node)}
	}

	c.fail(node, "%s is not supported", node.Kind())
	return nil
}

func newListing(lines []byte) Listing { return Listing{strings.TrimRight(string(lines), "\n")} }

func (c *converter) convertChildren(node ast.Node, depth int) (blocks []Block) {
	if depth > maxNesting {
		c.fail(node, "lists and quotations can be nested at most %d deep", maxNesting)
		return nil
	}
	for child := range childrenOf(node) {
		blocks = append(blocks, c.convertBlock(child, depth)...)
	}
	return blocks
}

// convertParagraph splits a paragraph at its images.
func (c *converter) convertParagraph(node ast.Node) (blocks []Block) {
	var spans []Span
	endParagraph := func() {
		if joinSpans(spans) != "" {
			blocks = append(blocks, Paragraph{spans})
			c.checkForExtensions(node, spans)
		}
		spans = nil
	}

	for child := range childrenOf(node) {
		if image, isImage := child.(*ast.Image); isImage {
			endParagraph()
			blocks = append(blocks, c.convertImage(image))
		} else {
			spans = append(spans, c.convertInline(child, Span{})...)
		}
	}
	endParagraph()
	return blocks
}

func (c *converter) convertImage(node *ast.Image) ImageBlock {
	name := unescapeMarkdown(node.Destination)
	if strings.Contains(name, "://") || strings.HasPrefix(name, "data:") {
		c.fail(node, "image %.80s is not a file: save it next to the text", name)
	}
	if c.err != nil {
		return ImageBlock{}
	}

	path := name
	if decoded, err := url.PathUnescape(name); err == nil {
		path = decoded
	}
	if !filepath.IsAbs(path) {
		path = filepath.Join(c.dir, path)
	}

	caption := joinSpans(append(c.convertInlines(node, Span{}), parenthesize(node.Title)))
	image, err := readImage(path, cmp.Or(caption, filepath.Base(path)))
	if err != nil {
		c.fail(node, "image %s: %s", name, imageErrorText(err))
	}
	if image.Type == "jpeg" && bytes.Contains(image.Bytes, []byte("Exif\x00")) {
		c.addRemark(node, "the PDF ignores a photo's Exif orientation; if it appears rotated, save it as PNG.")
	}

	c.imageBytes += len(image.Bytes)
	if c.imageBytes > maxTextImageBytes {
		c.fail(node, "the images exceed %d MiB in total: scale them down", maxTextImageBytes>>20)
	}
	return ImageBlock{Image: image, Caption: caption}
}

func (c *converter) convertTable(node *tableast.Table) (table Table) {
	if len(node.Alignments) > maxTableColumns {
		c.fail(node, "a table can have at most %d columns: split it", maxTableColumns)
		return table
	}

	for row := range childrenOf(node) {
		table.Rows = append(table.Rows, c.convertRow(row))
	}
	for i, title := range table.Rows[0] {
		table.Columns = append(table.Columns, Column{Title: title, Number: node.Alignments[i] == tableast.AlignRight})
	}
	table.Rows = table.Rows[1:]
	return table
}

func (c *converter) convertRow(row ast.Node) (cells []string) {
	for cell := range childrenOf(row) {
		spans := c.convertInlines(cell, Span{})
		if slices.ContainsFunc(spans, func(s Span) bool { return s.Strong || s.Emphasis }) {
			c.addRemark(row, "tables are shown without bold and italics.")
		}
		content := joinSpans(spans)
		if utf8.RuneCountInString(content) > maxCellRunes {
			c.fail(row, "a table cell can have at most %d characters: move the text to a paragraph", maxCellRunes)
		}
		cells = append(cells, content)
	}

	// The parser drops the cells that have no column.
	if last := row.LastChild().Lines(); last.Len() > 0 {
		rest, _, _ := bytes.Cut(c.source[last.At(0).Stop:], []byte("\n"))
		if len(bytes.Trim(rest, "| \t")) > 0 {
			c.fail(row, `the row has more cells than the table's header: add a column, or write \| for a literal bar`)
		}
	}
	return cells
}
