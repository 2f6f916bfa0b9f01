package ops

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
)

// accumulatorTerms returns vectors whose blocks have, in turn: magnitudes that differ between the vectors, edge
// cases, the same values in all vectors so that every digit reaches its limit, and magnitudes near underflow.
func accumulatorTerms(r *rand.Rand, count int) [][]float32 {
	extremes := make([]float32, FixedBlock)
	for i := range extremes {
		mantissa := []float64{1 - 0x1p-24, 0.5, 0.75, r.Float64()}[i/2%4]
		extremes[i] = float32(float64(1-i%2*2) * math.Ldexp(mantissa, 128-i/8))
	}
	vectors := make([][]float32, count)
	for v := range vectors {
		normal := func(n, exponent int) (x []float32) {
			for range n {
				x = append(x, float32(math.Ldexp(r.NormFloat64(), exponent)))
			}
			return x
		}
		vectors[v] = slices.Concat(normal(FixedBlock, r.IntN(60)-30), fixedVector(r, FixedBlock), extremes, normal(37, r.IntN(40)-130))
	}
	return vectors
}

// The reference quantizes each vector separately, in Go, with exponents that other workers may have raised by any amount.
func TestAccumulatorEqualsSeparateVectors(t *testing.T) {
	reference := allreduce.Kernels{}.WithDefaults()
	type sum struct {
		total  int
		format allreduce.Format
	}
	var sums []sum
	for _, total := range []int{5, 7, 8, 9, 15, 16, 32, 64, 127, 128, 255, 511, 1023, 4095} {
		wide := allreduce.NewFormat(total)
		sums = append(sums, sum{total, wide})
		for _, n := range []allreduce.Narrowing{{Bits: 16}, {Bits: 6}} {
			n.Len = FixedBlock
			sums = append(sums, sum{total, allreduce.Format{Quantizer: wide.Narrow(total, n).At(0)}})
		}
	}
	for _, c := range sums {
		total, format := c.total, c.format
		t.Run(fmt.Sprintf("%d shards of %d bits with %d offsets", total, format.Bits, format.OffsetShards), func(t *testing.T) {
			// An accumulator may lack any one shard.
			shards := slices.Delete(rand.New(rand.NewPCG(2, uint64(format.Bits))).Perm(total), 0, 1)
			vectors := accumulatorTerms(rand.New(rand.NewPCG(1, uint64(total))), total-1)
			length := len(vectors[0])
			withCPUScope(t, func(s *Scope) error {
				a := NewAccumulator(s, length, format)
				a.Add(s, From(s, slices.Repeat([]float32{float32(math.Inf(1))}, length), int64(length)), 0, 0) // of an earlier step
				exponents, found := make([]byte, 4), make([]byte, 4)
				for i, v := range vectors {
					a.Add(s, From(s, v, int64(length)), i, shards[i])
					reference.Exponents(exponents, v)
				}
				format.RoundUp(exponents)
				a.Exponents(found, 0)
				if !slices.Equal(found, exponents) {
					t.Errorf("got the exponents %v, want %v", found, exponents)
				}
				for range max(format.Digits, format.Bits/format.Step) + 3 {
					got, want := make([]int32, length), make([]int32, length)
					for i, v := range vectors {
						reference.Quantize(want, v, exponents, format.Bits, format.Offset(shards[i]), true)
					}
					a.AddQuantized(got, exponents, 0)
					if !slices.Equal(got, want) {
						t.Errorf("the integers differ for the exponents %v", exponents)
					}
					for b, e := range exponents {
						exponents[b] = byte(min(254, int(e)+format.Step))
					}
				}
				return s.Err()
			})
		})
	}
}

func TestAccumulatorKeepsTheFirstNonFiniteValue(t *testing.T) {
	const length = 3 * FixedBlock
	format := allreduce.NewFormat(8)
	withCPUScope(t, func(s *Scope) error {
		a := NewAccumulator(s, length, format)
		for index, c := range []struct{ nan, wantElement, wantIndex int }{{-1, -1, -1}, {300, 300, 1}, {290, 290, 2}, {290, 290, 2}, {-1, 290, 2}} {
			x := slices.Repeat([]float32{1}, length)
			if c.nan >= 0 {
				x[c.nan] = float32(math.NaN())
			}
			a.Add(s, From(s, x, length), index, index)
			if element, first := a.FindNonFinite(s); [2]int{element, first} != [2]int{c.wantElement, c.wantIndex} {
				t.Errorf("after vector %d: got element %d of vector %d, want %d of %d", index, element, first, c.wantElement, c.wantIndex)
			}
		}
		report := s.Zeros(Float64, 1)
		s.FixedSum(s.Zeros(Float32, length), FixedTerms{Tensors: []torch.Tensor{a.Tensor}}, length, format, report)
		if !slices.Equal(Values[float64](s, report), []float64{1}) {
			t.Error("the stop flag is not set")
		}
		return s.Err()
	})
}

func BenchmarkAccumulate(b *testing.B) {
	const length = 1 << 22
	for _, total := range []int{8, 64} {
		b.Run(fmt.Sprint(total, " shards"), func(b *testing.B) {
			withCPUScope(b, func(s *Scope) error {
				a := NewAccumulator(s, length, allreduce.NewFormat(total))
				x := From(s, slices.Repeat([]float32{0.3}, length), length)
				b.SetBytes(4 * length)
				for i := range b.N {
					a.Add(s, x, i%(total-1), 0)
				}
				return s.Err()
			})
		})
	}
}
