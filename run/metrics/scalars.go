package metrics

import (
	"iter"
	"maps"
	"regexp"
	"slices"
)

// Scalars are the means of the values that a training method logs, by name.
type Scalars map[string]Value

// MaxScalars limits the scalars of a training method.
const MaxScalars = 32

var scalarName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_]{0,31}$`)

// All yields the scalars in the order of their names. It omits what no method can log, which a foreign log may have.
func (s Scalars) All() iter.Seq2[string, float64] {
	return func(yield func(string, float64) bool) {
		names := slices.Sorted(maps.Keys(s))
		for _, name := range names[:min(len(names), MaxScalars)] {
			if scalarName.MatchString(name) && !yield(name, float64(s[name])) {
				return
			}
		}
	}
}
