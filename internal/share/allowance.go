package share

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Allowance is how many of a number of things may be missing. The zero value allows none.
type Allowance struct {
	Count int     // so many, or
	Share float64 // this share of all, from 0 to 1, rounded up
}

// ParseAllowance reads a number, such as 20, or a share of all, such as 0.5%.
func ParseAllowance(text string) (Allowance, error) {
	text = strings.TrimSpace(text)
	if strings.HasSuffix(text, "%") {
		if v, err := Parse(text); err == nil {
			return Allowance{Share: v}, nil
		}
	} else if n, err := strconv.Atoi(text); err == nil && n >= 0 {
		return Allowance{Count: n}, nil
	}
	return Allowance{}, fmt.Errorf("invalid value %q: expected a count, such as 20, or a percentage, such as 0.5%%", text)
}

// Of is the most of n things that may be missing. At least one must be left.
func (a Allowance) Of(n int) int {
	return max(min(max(a.Count, int(math.Ceil(a.Share*float64(n)))), n-1), 0)
}
