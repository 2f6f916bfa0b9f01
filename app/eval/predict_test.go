package eval

import (
	"slices"
	"testing"
)

func TestTopKOrdersTiesByIndex(t *testing.T) {
	logits, order := []float32{1, 3, 0, 3, 1, 7, 2, 3, -1}, []int{5, 1, 3, 7, 6, 0, 4, 2, 8}
	for k := 1; k <= len(logits)+1; k++ {
		if got, _ := TopK(logits, k); !slices.Equal(got, order[:min(k, len(order))]) {
			t.Errorf("k = %d: got %v", k, got)
		}
	}
}
