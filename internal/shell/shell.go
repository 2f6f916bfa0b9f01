// Package shell builds the commands that mp prints, and quotes their arguments. It imports no other package of
// this module. Start reading at Command.
package shell

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Quote returns word so that a POSIX shell reads it as one literal word. A word with unprintable characters gets $'...' quotes
// (POSIX.1-2024), so that it can be displayed and copied.
func Quote(word string) string {
	switch {
	case !utf8.ValidString(word) || strings.ContainsFunc(word, isUnprintable):
		var b strings.Builder
		for _, c := range []byte(word) {
			printable := c >= ' ' && c <= '~'
			if !printable || c == '\'' || c == '\\' {
				fmt.Fprintf(&b, `\%03o`, c)
			} else {
				b.WriteByte(c)
			}
		}
		return "$'" + b.String() + "'"
	case word == "" || word[0] == '=' || strings.ContainsAny(word, " '\"\\$&|;<>()*?[]#~`!{}^"):
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return word
}

func isUnprintable(r rune) bool { return !unicode.IsPrint(r) }

// QuotePath is like Quote for a file name. It prefixes a leading dash with "./", so that the name is not
// parsed as a flag.
func QuotePath(path string) string {
	if strings.HasPrefix(path, "-") {
		path = "./" + path
	}
	return Quote(path)
}
