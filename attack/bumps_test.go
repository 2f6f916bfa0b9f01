package attack

import (
	"math"
	"testing"
)

// With the whole budget in use, Square in l2 moves mass within each channel and none between them.
func TestSquareKeepsTheMassOfEachChannel(t *testing.T) {
	const size = 16
	want := []float64{1, 2, 4} // l2 norm of each channel
	var delta []float64
	for _, norm := range want {
		for range size * size {
			delta = append(delta, norm/size)
		}
	}
	k := search{square: square{ball: ball{L2, math.Sqrt(1 + 4 + 16)}}}
	for query := range uint64(20) {
		k.move(delta, [3]int{3, size, size}, 9, &stream{key: query})
		for c, norm := range want {
			if got := sizeOf(L2, delta[c*size*size:(c+1)*size*size]); math.Abs(got-norm) > 1e-9 {
				t.Fatalf("after query %d channel %d has norm %g, want %g", query, c, got, norm)
			}
		}
	}
}
