package job

import (
	"strings"
	"unicode"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"
)

// parseFlatFile is a shortcut for the job files that runs write, for which the YAML parser would take most of the time of
// finding a run among many. It returns nil unless each line has a new option and a simple value.
func parseFlatFile(text string) *ast.MappingNode {
	var entries []*ast.MappingValueNode
	isSet := make([]bool, len(Options()))
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		i, isOption := optionIndex()[key]
		value, isSimple := unquoteSimple(value)
		if !isOption || !isSimple || isSet[i] {
			return nil
		}
		isSet[i] = true

		position := &token.Position{Line: len(entries) + 1}
		keyNode := ast.String(token.String(key, key, position))
		entries = append(entries, ast.MappingValue(keyNode.Token, keyNode, ast.String(token.String(value, value, position))))
	}
	if entries == nil {
		return nil
	}
	return ast.Mapping(entries[0].Start, false, entries...)
}

// unquoteSimple returns the text of a scalar, and whether it has only characters without a meaning in YAML.
func unquoteSimple(value string) (text string, isSimple bool) {
	if len(value) >= 2 && value[0] == '"' && value[len(value)-1] == '"' {
		text = value[1 : len(value)-1]
		return text, hasOnlyAlphanumericsOr(text, " ./_+=,-%:@")
	}
	if value == "" || strings.EqualFold(value, "null") || strings.HasSuffix(value, " ") {
		return "", false
	}
	return value, hasOnlyAlphanumericsOr(value[:1], "/") && hasOnlyAlphanumericsOr(value, " ./_+=,-%")
}

func hasOnlyAlphanumericsOr(text, others string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool {
		isAlphanumeric := r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r))
		return !isAlphanumeric && !strings.ContainsRune(others, r)
	})
}
