package experiment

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

// values are options or settings by name. An empty value is the same as none.
type values map[string]string

// key returns a string that is equal for equal values.
func (v values) key() string { return v.keyOf(slices.Sorted(maps.Keys(v))) }

// keyOf is key for only the given names.
func (v values) keyOf(names []string) string {
	var key []byte
	for _, name := range names {
		if v[name] != "" {
			key = strconv.AppendQuote(append(key, name...), v[name])
		}
	}
	return string(key)
}

func (v values) without(names ...string) values {
	rest := maps.Clone(v)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

func isHash(name string) bool { return strings.HasSuffix(name, "sha256") }

// format returns a value for display, which abbreviates a hash.
func (v values) format(name string) string {
	const hashDigits = 12
	if isHash(name) {
		return v[name][:min(len(v[name]), hashDigits)]
	}
	return v[name]
}

// describe lists the named values that are set, as in "steps 10, loss ce".
func (v values) describe(names []string) string {
	var parts []string
	for _, name := range names {
		if v[name] != "" {
			parts = append(parts, name+" "+v.format(name))
		}
	}
	return strings.Join(parts, ", ")
}

// listDifferences returns the sorted names whose values are not all equal.
func listDifferences(all ...values) []string {
	differs := map[string]bool{}
	for _, v := range all {
		for _, named := range []values{v, all[0]} {
			for name := range named {
				if v[name] != all[0][name] {
					differs[name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(differs))
}

// isDetermined reports whether elements that agree in the names of by also agree in name.
func isDetermined(all []values, name string, by []string) bool {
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

// compareValues orders numbers and fractions by value, after all other text.
func compareValues(a, b string) int {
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

// groupBy returns the items with equal keys, in the order of their first occurrence.
func groupBy[T any](items []T, key func(T) string) (groups [][]T) {
	index := map[string]int{}
	for _, item := range items {
		k := key(item)
		if _, ok := index[k]; !ok {
			index[k], groups = len(groups), append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], item)
	}
	return groups
}

func collect[T, U any](items []T, get func(T) U) []U {
	all := make([]U, len(items))
	for i, item := range items {
		all[i] = get(item)
	}
	return all
}

// compareWords applies compareValues to each word, so that "linf 2/255" precedes "linf 16/255".
func compareWords(a, b string) int {
	isSeparator := func(r rune) bool { return r == ' ' || r == ')' }
	return slices.CompareFunc(strings.FieldsFunc(a, isSeparator), strings.FieldsFunc(b, isSeparator), compareValues)
}
