// Package share reads a share of a whole as people write it. It owns that notation and must never import anything of mp.
package share

import (
	"fmt"
	"strconv"
	"strings"
)

// None is the word for a share of nothing.
const None = "none"

// Parse returns the share that a text says, from 0 to 1: 0.1, 10% or none.
func Parse(text string) (float64, error) {
	number, percent := strings.CutSuffix(strings.TrimSpace(text), "%")
	if !percent && number == None {
		return 0, nil
	}
	v, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if percent {
		v /= 100
	}
	if err != nil || !(v >= 0 && v <= 1) {
		return 0, fmt.Errorf("invalid fraction %q: expected a value such as 0.1, 10%% or none", text)
	}
	return v, nil
}
