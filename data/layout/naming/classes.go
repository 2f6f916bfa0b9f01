package naming

import (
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
