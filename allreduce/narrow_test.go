package allreduce

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func newNarrowFormat(total int, n Narrowing) Format {
	n.Len = 2*Block - 1
	return NewFormat(total).Narrow(total, n)
}

// A change of these values needs a new arithmetic.Revision.
func TestNarrowFormatsAreStable(t *testing.T) {
	for narrowing, formats := range map[Narrowing]map[int][2]int{
		{Bits: 16}: {1: {14, 1}, 8: {11, 1}, 12: {12, 2}, 16: {10, 2}, 64: {8, 2}, 128: {8, 2}, 256: {9, 3}, MaxShards: {15, 6}},
		{Bits: 6}:  {1: {12, 1}, 8: {9, 1}, 64: {6, 2}, 256: {6, 2}},
	} {
		for total, want := range formats {
			f := newNarrowFormat(total, narrowing)
			if got := f.At(Block - 1); [2]int{got.Bits, got.Step} != want {
				t.Errorf("%+v: %d shards have the format %v, want %v", narrowing, total, got, want)
			}
			if got := f.At(Block); got != NewFormat(total).Quantizer {
				t.Errorf("an incomplete block of %d shards has the format %v, want 32 bits", total, got)
			}
		}
	}
}

func TestNarrowSumsCannotOverflow(t *testing.T) {
	for total := 1; total <= 600; total++ {
		for _, n := range []Narrowing{{Bits: 16}, {Bits: 8}, {Bits: 6}} {
			f := newNarrowFormat(total, n)
			sums := make([]int32, 2)
			for shard := range total {
				refQuantize(sums, []float32{math.MaxFloat32, -math.MaxFloat32}, []byte{254}, f.At(0).Bits, f.At(0).Offset(shard), true)
			}
			if f.NarrowEncoding.Partial() == Int16 && max(sums[0], -sums[1]) > math.MaxInt16 {
				t.Errorf("%+v: %d shards can sum to %d", n, total, sums)
			}
		}
	}
}

func TestOffsetsCostNoPrecision(t *testing.T) {
	for total := 1; total <= MaxShards; total += 1 + total/128*(total/8) {
		got := newNarrowFormat(total, Narrowing{Bits: 16}).At(0)
		nearest := newShortQuantizer(min(total, maxShortShards), NewFormat(total).CanAccumulate())
		if worst, floor := got.Bits-got.Step, nearest.Bits-nearest.Step; worst < floor {
			t.Errorf("%d shards have %v, which is coarser than %v", total, got, nearest)
		}
	}
}

// A classifier's gradient has one large term, and an opposite one in each other shard that is far below the unit.
func TestSmallTermsSurviveRounding(t *testing.T) {
	for _, total := range []int{64, 256} {
		for _, bits := range []int{16, 8, 6} {
			t.Run(fmt.Sprintf("%d shards in %d bits", total, bits), func(t *testing.T) {
				f := newNarrowFormat(total, Narrowing{Bits: bits})
				q := f.At(0)
				r := rand.New(rand.NewPCG(1, 2))
				exponents := []byte{127}
				q.RoundUp(exponents)

				var got, want float64
				for range 20 {
					sums := make([]int32, Block)
					x := make([]float32, Block)
					for shard := range total {
						for i := range x {
							x[i] = -r.Float32() / 500
							want += float64(x[i])
						}
						want -= float64(x[0])
						x[0] = 1
						refQuantize(sums, x, exponents, q.Bits, q.Offset(shard), true)
					}
					Kernels{}.WithDefaults().Round(sums, f.NarrowEncoding)
					refDequantize(x, sums, exponents, q.Bits)
					for _, v := range x[1:] {
						got += float64(v)
					}
				}
				if math.Abs(got/want-1) > 0.2 {
					t.Errorf("the small terms sum to %.1f, want %.1f", got, want)
				}
			})
		}
	}
}

func TestZeroStaysZero(t *testing.T) {
	q := Quantizer{Bits: 8, OffsetShards: MaxShards}
	for _, shard := range []int{0, MaxShards - 1} {
		got := make([]int32, 3)
		refQuantize(got, []float32{0, -1e-30, 1e-30}, []byte{127}, q.Bits, q.Offset(shard), false)
		if !slices.Equal(got, []int32{0, 0, 0}) {
			t.Errorf("shard %d: got %v", shard, got)
		}
	}
}
