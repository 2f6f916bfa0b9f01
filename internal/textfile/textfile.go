// Package textfile decodes text files as editors and spreadsheets save them. It handles byte-order marks,
// line endings and cells, but does not interpret the content. It must never import another package
// of this module. Start reading at Decode.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode decodes UTF-8, or UTF-16 with a byte-order mark, and converts line endings to \n.
//
// The error names the first invalid line, without quoting it, because it may be a password. Unless the data
// is binary, the text is returned even then, with U+FFFD for the invalid bytes, to show what the file is about.
func Decode(b []byte) (string, error) {
	text, _, err := transform.String(unicode.BOMOverride(transform.Nop), string(b))
	if err != nil {
		return "", err
	}
	if strings.HasSuffix(text, "\ufffd") && !bytes.HasSuffix(b, []byte("\ufffd")) {
		return "", errors.New("the UTF-16 text is truncated in the middle of a character; save the file again")
	}
	text = strings.ReplaceAll(strings.ReplaceAll(text, "\r\n", "\n"), "\r", "\n")

	number := 0
	for line := range strings.Lines(strings.TrimRight(text, "\x00")) {
		number++
		if utf8.ValidString(line) && !strings.Contains(line, "\x00") {
			continue
		}
		if strings.Contains(text, "\x00") {
			text = ""
		}
		return strings.ToValidUTF8(text, "\ufffd"), fmt.Errorf(`line %d is not UTF-8: save the file as UTF-8, which is "CSV UTF-8" in Excel`, number)
	}
	return text, nil
}
