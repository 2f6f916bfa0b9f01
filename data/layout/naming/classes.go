package naming

import (
	"fmt"
	"strings"

	"mp/internal/textfile"
)

// MaxClasses is the limit on the number of classes in a dataset.
const MaxClasses = 100_000

// ParseIndices returns labels as numbers, or nil unless all are numbers.
func ParseIndices(labels []string) (numbers []int) {
	for _, text := range labels {
		n, ok := textfile.ParseIndex(text)
		if !ok {
			return nil
		}
		numbers = append(numbers, n)
	}
	return numbers
}

// ClassName removes the letter prefix from a category: /a/apartment_building/outdoor becomes
// apartment_building/outdoor.
func ClassName(category string) string {
	name := strings.TrimPrefix(category, "/")
	if len(name) > 2 && name[1] == '/' {
		return name[2:]
	}
	return name
}

// DistinguishClasses returns classes with distinct names. A name that repeats an earlier one gets its index
// appended, as in "crane (517)".
func DistinguishClasses(classes []string) (distinct []string) {
	seen := make(map[string]bool, len(classes))
	for i, name := range classes {
		for seen[name] {
			name = fmt.Sprintf("%s (%d)", name, i)
		}
		distinct = append(distinct, name)
		seen[name] = true
	}
	return distinct
}
