package table

import (
	"bytes"
	"encoding/csv"
	"regexp"
	"strings"

	"mp/internal/lists"
)

// CSV encodes rows as CSV, escaping cells that a spreadsheet would evaluate as formulas.
func CSV(rows [][]string) []byte {
	var b bytes.Buffer
	w := csv.NewWriter(&b)
	for _, row := range rows {
		_ = w.Write(lists.Map(row, escapeFormula)) // writes to a bytes.Buffer cannot fail
	}
	w.Flush()
	return b.Bytes()
}

var (
	signedNumber = regexp.MustCompile(`^[+-]\d+(\.\d+)?(e[+-]?\d+)?$`)
	// convertedName matches what a spreadsheet reads as a number, time, date or Boolean: 007, 1e5, 3-9, MAR1.
	convertedName = regexp.MustCompile(`(?i)^ *([-+$(]?\.?\d[\d.,:/ -]*(e[+-]?\d+)?[%)]?|true|false|` +
		`\d+[ -]?` + monthName + `|` + monthName + `[ -]?\d+) *$`)
)

const monthName = `(jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t|tember)?|oct(ober)?|nov(ember)?|dec(ember)?)`

// UnescapeName removes an apostrophe that a class name has gained in CSV. Earlier releases also added one to a convertedName.
func UnescapeName(text string) string {
	name, _ := strings.CutPrefix(text, "'")
	if escapeFormula(name) == text || convertedName.MatchString(name) {
		return name
	}
	return text
}

// EscapePath prepares a path for CSV. One that starts like a formula gets the prefix "./" instead of an apostrophe, so that it still opens.
func EscapePath(path string) string {
	if escapeFormula(path) != path {
		return "./" + path
	}
	return path
}

// escapeFormula prefixes an apostrophe to text that a spreadsheet would parse as a formula.
func escapeFormula(text string) string {
	if text == "" || !strings.ContainsRune("=+-@\t\r", rune(text[0])) || signedNumber.MatchString(text) {
		return text
	}
	return "'" + text
}
