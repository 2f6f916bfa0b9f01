package job

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// FormatClassNumbers returns the value of Spec.ClassNumbers. It is empty unless classOfNumber lists
// exactly the classes, in the order of their numbers.
func FormatClassNumbers(classOfNumber map[int]string, classes []string) string {
	numbers := slices.Sorted(maps.Keys(classOfNumber))
	if !slices.EqualFunc(numbers, classes, func(n int, class string) bool { return classOfNumber[n] == class }) {
		return ""
	}

	var ranges []string
	for first := 0; first < len(numbers); {
		last := first
		for last+1 < len(numbers) && numbers[last+1] == numbers[last]+1 {
			last++
		}
		text := strconv.Itoa(numbers[first])
		if last > first {
			text += "-" + strconv.Itoa(numbers[last])
		}
		ranges = append(ranges, text)
		first = last + 1
	}
	return strings.Join(ranges, ",")
}

// ClassOfNumber returns the class that each numeric label stood for in the job's dataset, which had these classes.
// It returns nil if ClassNumbers is empty or does not fit them.
func (s Spec) ClassOfNumber(classes []string) map[int]string {
	named := map[int]string{}
	for text := range strings.SplitSeq(s.ClassNumbers, ",") {
		from, to, _ := strings.Cut(text, "-")
		first, firstErr := strconv.Atoi(from)
		last, lastErr := strconv.Atoi(cmp.Or(to, from))
		if firstErr != nil || lastErr != nil {
			return nil
		}
		start := len(named)
		if last < first || last-first >= len(classes)-start {
			return nil
		}
		for i, class := range classes[start : start+last-first+1] {
			named[first+i] = class
		}
	}
	if len(named) != len(classes) {
		return nil
	}
	return named
}
