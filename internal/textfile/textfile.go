// Package textfile decodes text files as editors and spreadsheets save them. It owns encodings, lines and cells, and knows
// nothing of what the text says; it must never import anything of mp. Start reading at Decode.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// Decode returns the text of a file in UTF-8 or UTF-16, with or without a byte-order mark, which it takes away. Lines end in
// \n, whatever they end in there. The error names the first line that is neither; Western may know its encoding.
func Decode(b []byte) (string, error) {
	switch {
	case bytes.HasPrefix(b, []byte("\xef\xbb\xbf")):
		b = b[3:]
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		return decode16(b[2:], binary.LittleEndian)
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		return decode16(b[2:], binary.BigEndian)
	default:
		if order := order16(b); order != nil {
			return decode16(b, order)
		}
	}
	if !utf8.Valid(b) {
		return "", unknown(b)
	}
	return lines(string(b)), nil
}

// order16 recognises UTF-16 without a mark: every other byte of mostly Latin text is zero, and no byte of UTF-8 text is.
func order16(b []byte) binary.ByteOrder {
	b = b[:min(len(b), 4096)]
	var zeros [2]int
	for i, c := range b {
		if c == 0 {
			zeros[i%2]++
		}
	}
	switch most := len(b) / 4; {
	case zeros[1] > most && zeros[0] == 0:
		return binary.LittleEndian
	case zeros[0] > most && zeros[1] == 0:
		return binary.BigEndian
	}
	return nil
}

func decode16(b []byte, order binary.ByteOrder) (string, error) {
	if len(b)%2 != 0 {
		return "", fmt.Errorf("the UTF-16 text is truncated in the middle of a character; save the file again")
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return lines(string(utf16.Decode(units))), nil
}

// unknown names the first line that is not UTF-8.
func unknown(b []byte) error {
	at := 0
	for at < len(b) {
		r, n := utf8.DecodeRune(b[at:])
		if r == utf8.RuneError && n == 1 {
			break
		}
		at += n
	}
	line := b[bytes.LastIndexByte(b[:at], '\n')+1:]
	if end := bytes.IndexByte(line, '\n'); end >= 0 {
		line = line[:end]
	}
	return fmt.Errorf("line %d, %.80q, is neither UTF-8 nor UTF-16: save the file as UTF-8", 1+bytes.Count(b[:at], []byte("\n")), line)
}

// DecodeAny is Decode for files whose readers notice wrong letters, such as lists of names: what is neither UTF-8 nor UTF-16 is taken for
// Windows-1252, and western says so. The error is for files that are no text.
func DecodeAny(b []byte) (text string, western bool, err error) {
	if text, err = Decode(b); err != nil && bytes.IndexByte(b, 0) < 0 {
		return Western(b), true, nil
	}
	return text, false, err
}

// Western returns a text in Windows-1252, the encoding of older programs in western Europe and America. Almost any bytes are
// such a text, so that the caller must know by what it says whether it is one.
func Western(b []byte) string {
	text, err := charmap.Windows1252.NewDecoder().Bytes(b)
	if err != nil {
		return ""
	}
	return lines(string(text))
}

// lines ends lines in \n where they end in \r\n or, as on old Macs, in \r.
func lines(text string) string {
	if strings.IndexByte(text, '\r') < 0 {
		return text
	}
	return strings.ReplaceAll(strings.ReplaceAll(text, "\r\n", "\n"), "\r", "\n")
}
