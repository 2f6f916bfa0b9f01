package ops

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	torch "github.com/wangkuiyi/gotorch"
)

func haveEqualBits(s *Scope, a, b torch.Tensor) bool {
	return slices.Equal(a.Shape(), b.Shape()) && slices.EqualFunc(Values[float32](s, s.Contiguous(a)), Values[float32](s, s.Contiguous(b)),
		func(x, y float32) bool { return math.Float32bits(x) == math.Float32bits(y) })
}

// Released runs pooled with libtorch, so ties, NaN and the order of the gradient's sums must agree.
func TestPoolingMatchesReferenceBitForBit(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	levels := []float64{math.Inf(-1), 0, math.Copysign(0, -1), -1, 1, 2, math.NaN()}
	withPackedLayers(t, 2, func(s *Scope) {
		for i := range 600 {
			kernel, stride := []int64{1, 2, 3, 3, 5, 16}[r.IntN(6)], 1+r.Int64N(4)
			padding := r.Int64N(kernel/2 + 1)
			size := func() int64 { return max(kernel-2*padding, 2) + r.Int64N(12) }
			shape := []int64{1 + r.Int64N(3), 2 + r.Int64N(70), size(), size()}
			values := make([]float32, Numel(shape))
			for k := range values {
				values[k] = float32(levels[r.IntN(1+i%len(levels))])
			}
			x := s.Leaf(s.ChannelsLast(From(s, values, shape...)))
			p := Pooling{Kernel: kernel, Stride: stride, Padding: padding, CeilMode: r.IntN(2) == 0, Averages: i >= 400, CountsPadding: r.IntN(2) == 0}
			name, options := "max_pool2d", []any{[]int64{1, 1}, p.CeilMode}
			if p.Averages {
				x, name, options = s.Leaf(uniformTensor(s, uint64(i), shape...)), "avg_pool2d", []any{p.CeilMode, p.CountsPadding}
			}
			got, ok := s.PackedPool(x, p)
			if !ok {
				t.Errorf("%v: no kernel for the window %d, %d, %d", shape, kernel, stride, padding)
				return
			}
			want := s.call(name, append([]any{x, []int64{kernel, kernel}, []int64{stride, stride}, []int64{padding, padding}}, options...)...)
			gradient := func(y torch.Tensor) torch.Tensor { return s.Grad(s.Sum(s.Mul(y, waveTensor(s, y.Shape()...))), x)[0] }
			if !haveEqualBits(s, got, want) || !haveEqualBits(s, gradient(got), gradient(want)) {
				t.Errorf("%v, %+v: differs from libtorch", shape, p)
			}
		}
	})
}

func TestMaxPoolLeavesOtherWindowsToLibtorch(t *testing.T) {
	withPackedLayers(t, 1, func(s *Scope) {
		x := s.ChannelsLast(waveTensor(s, 1, 4, 20, 6))
		for _, window := range [][3]int64{{0, 1, 0}, {2, 0, 0}, {2, 1, -1}, {3, 1, 2}, {7, 1, 0}, {17, 1, 8}} {
			if _, ok := s.PackedPool(x, Pooling{Kernel: window[0], Stride: window[1], Padding: window[2]}); ok {
				t.Errorf("accepted the window %v", window)
			}
		}
	})
}
