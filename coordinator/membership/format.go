package membership

import (
	"strconv"
	"strings"
)

// formatList joins names for a message: "worker 1", "workers 1 and 2" or, for more than six, "17
// workers".
func formatList(names []string) string {
	switch n := len(names); {
	case n == 0:
		return "nobody"
	case n == 1:
		return names[0]
	case n > 6:
		return strconv.Itoa(n) + " workers"
	}
	numbers := make([]string, len(names))
	copy(numbers, names)
	prefix := ""
	if allMatch(names, func(s string) bool { return strings.HasPrefix(s, "worker ") }) {
		prefix = "workers "
		for i, s := range names {
			numbers[i] = strings.TrimPrefix(s, "worker ")
		}
	}
	last := len(numbers) - 1
	return prefix + strings.Join(numbers[:last], ", ") + " and " + numbers[last]
}

func allMatch(names []string, f func(string) bool) bool {
	for _, s := range names {
		if !f(s) {
			return false
		}
	}
	return true
}
