package progressbar

import (
	"strings"

	"github.com/rivo/uniseg"
)

// measureWidth returns the most columns that a terminal uses for text. Some draw a sequence such as a composed emoji
// as one symbol, and others draw each of its parts.
func measureWidth(text string) (width int) {
	for _, symbol := range splitSymbols(text) {
		parts := 0
		for _, r := range symbol {
			parts += uniseg.StringWidth(string(r))
		}
		width += max(parts, uniseg.StringWidth(symbol))
	}
	return width
}

// splitSymbols returns the grapheme clusters of text.
func splitSymbols(text string) (symbols []string) {
	for clusters := uniseg.NewGraphemes(text); clusters.Next(); {
		symbols = append(symbols, clusters.Str())
	}
	return symbols
}

// shorten replaces the middle of text by dots if it is wider than width. It keeps both ends, which name the operation and the file.
func shorten(text string, width int) string {
	const dots = "..."
	if measureWidth(text) <= width {
		return text
	}
	if width < len(dots) {
		return ""
	}

	symbols := splitSymbols(text)
	room := width - len(dots)
	head := ""
	for measureWidth(head+symbols[0]) <= room*2/5 {
		head += symbols[0]
		symbols = symbols[1:]
	}
	tailStart := len(symbols)
	for measureWidth(head+strings.Join(symbols[tailStart-1:], "")) <= room {
		tailStart--
	}
	return head + dots + strings.Join(symbols[tailStart:], "")
}
