// Package paragraph wraps text for terminals and tables. It imports nothing of this module.
package paragraph

import (
	"strings"

	"github.com/mitchellh/go-wordwrap"
)

// Wrap breaks text at spaces, and starts every line but the first with indent. The lines have at most width
// characters, also if the caller puts as much as indent before the first. A longer word gets its own line.
func Wrap(text string, width int, indent string) string {
	const minWidth = 2 // the library does not wrap below it
	wrapped := wordwrap.WrapString(text, uint(max(width-len(indent), minWidth)))
	return strings.ReplaceAll(wrapped, "\n", "\n"+indent)
}
