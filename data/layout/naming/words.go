package naming

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"mp/internal/textfile"
)

var (
	WordPattern  = regexp.MustCompile(`\pL+`)
	innerCapital = regexp.MustCompile(`(\p{Ll})(\p{Lu})`)
	// StructuralName matches the names of folders that organise a dataset and are unlikely to be
	// classes.
	StructuralName = regexp.MustCompile(`(?i)^(images|imgs|jpegimages|annotations?|unlabell?ed|(.*[_ -])?(part|shard|batch|fold|chunk|split|images)[_ -]?\d+)$`)
	// serialMarker matches the text that distinguishes numbered folders, as in day1, site_b or
	// 2024-05.
	serialMarker = regexp.MustCompile(`\d+|(^|[_ -])\pL$`)
)

// SplitWords splits a name at punctuation, digits and inner capitals, and returns the words in lower case.
func SplitWords(name string) []string {
	return WordPattern.FindAllString(textfile.Fold(innerCapital.ReplaceAllString(name, "$1 $2")), -1)
}

func HasWord(name string, some ...string) bool {
	return slices.ContainsFunc(SplitWords(name), func(w string) bool { return slices.Contains(some, w) })
}

// DifferOnlyInNumbering reports whether names differ only in a number or a final letter.
func DifferOnlyInNumbering(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return serialMarker.ReplaceAllString(name, "") != serialMarker.ReplaceAllString(names[0], "")
	})
}

// NormalizeName returns a class name in the form used for comparison and display: valid UTF-8 in
// NFC, without control characters.
func NormalizeName(name string) string {
	name = strings.ToValidUTF8(name, "\ufffd")
	if strings.ContainsFunc(name, unicode.IsControl) {
		name = strings.Join(strings.FieldsFunc(name, func(c rune) bool { return unicode.IsControl(c) || c == ' ' }), " ")
	}
	return norm.NFC.String(name)
}

func NormalizeTitle(title string) string {
	return strings.NewReplacer(" ", "_", "-", "_").Replace(textfile.Fold(strings.TrimLeft(title, "# ")))
}

// MaxListedNames is the limit on the names listed in one line.
const MaxListedNames = 5
