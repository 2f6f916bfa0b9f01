package stored

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"mp/run/job"
)

// Values are options or settings by name. An empty value is the same as none.
type Values map[string]string

// Key returns a string that is equal for equal values.
func (v Values) Key() string { return v.keyOf(slices.Sorted(maps.Keys(v))) }

// keyOf is Key for only the given names.
func (v Values) keyOf(names []string) string {
	var key []byte
	for _, name := range names {
		if v[name] != "" {
			key = appendQuoted(append(key, name...), v[name])
		}
	}
	return string(key)
}

// appendQuoted is strconv.AppendQuote, which is slow even if nothing needs escaping.
func appendQuoted(key []byte, text string) []byte {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }) {
		return strconv.AppendQuote(key, text)
	}
	return append(append(append(key, '"'), text...), '"')
}

func (v Values) Without(names ...string) Values {
	rest := maps.Clone(v)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

func isHash(name string) bool { return strings.HasSuffix(name, "sha256") }

// Format returns a value for display, which abbreviates a hash.
func (v Values) Format(name string) string {
	const hashDigits = 12
	if isHash(name) {
		return v[name][:min(len(v[name]), hashDigits)]
	}
	return v[name]
}

// Describe lists the named values that are set, as in "steps 10, loss ce".
func (v Values) Describe(names []string) string {
	var parts []string
	for _, name := range names {
		if v[name] != "" {
			parts = append(parts, name+" "+v.Format(name))
		}
	}
	return strings.Join(parts, ", ")
}

// ListDifferences returns the sorted names whose values are not all equal.
func ListDifferences(all ...Values) []string {
	differs := map[string]bool{}
	for _, v := range all {
		for _, named := range []Values{v, all[0]} {
			for name := range named {
				if v[name] != all[0][name] {
					differs[name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(differs))
}

// IsDetermined reports whether elements that agree in the names of by also agree in name.
func IsDetermined(all []Values, name string, by []string) bool {
	seen := map[string]string{}
	for _, v := range all {
		key := v.keyOf(by)
		if other, ok := seen[key]; ok && other != v[name] {
			return false
		}
		seen[key] = v[name]
	}
	return true
}

// shortenFraction writes a long decimal such as 0.03137254901960784 as 8/255, and leaves other text unchanged.
func shortenFraction(text string) string {
	number, _ := strconv.ParseFloat(text, 64) // 0 for other text
	levels := math.Round(number*255*16) / 16
	isLongFraction := len(text) > 12 && levels > 0 && number < 1
	if isLongFraction && math.Abs(levels/255-number) < 1e-14 {
		return fmt.Sprintf("%g/255", levels)
	}
	return text
}

// CompareValues orders numbers and fractions by value, after all other text.
func CompareValues(a, b string) int {
	if a == b {
		return 0
	}
	parse := func(text string) []float64 {
		if number, err := strconv.ParseFloat(text, 64); err == nil {
			return []float64{number}
		}
		if number, err := job.ParseDistance(text); err == nil {
			return []float64{number}
		}
		return nil
	}
	return cmp.Or(slices.Compare(parse(a), parse(b)), cmp.Compare(a, b))
}

// CompareWords applies CompareValues to each word, so that "linf 2/255" precedes "linf 16/255".
func CompareWords(a, b string) int {
	isSeparator := func(r rune) bool { return r == ' ' || r == ')' }
	return slices.CompareFunc(strings.FieldsFunc(a, isSeparator), strings.FieldsFunc(b, isSeparator), CompareValues)
}
