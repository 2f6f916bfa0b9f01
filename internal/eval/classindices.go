package eval

import (
	"slices"
	"strconv"
)

// nameClassIndices returns the names of n's classes in place of a dataset's classes, if these are
// just the numbers 0 to K-1 and n has K other names. Otherwise it returns classes.
func (s *Session) nameClassIndices(classes []string, n Network) []string {
	if len(classes) == 0 || len(classes) != len(n.Classes) {
		return classes
	}
	named := make([]string, len(classes))
	for i, text := range classes {
		index, err := strconv.Atoi(text)
		isIndex := err == nil && index >= 0 && index < len(classes)
		// If the network has numbers as names, a label could be a name or an index.
		if !isIndex || slices.Contains(n.Classes, text) {
			return classes
		}
		named[i] = n.Classes[index]
	}
	s.warn("the labels are numbers, so they are matched by position to the classes of %s: 0 is %s, %d is %s",
		n.Path, n.Classes[0], len(classes)-1, n.Classes[len(classes)-1])
	return named
}
