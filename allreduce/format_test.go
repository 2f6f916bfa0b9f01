package allreduce

import (
	"math"
	"math/bits"
	"testing"
)

// A change of these values needs a new arithmetic.Revision.
func TestFormatsAreStable(t *testing.T) {
	for total, want := range map[int][2]int{
		1: {30, 1}, 4: {28, 1}, 5: {28, 3}, 8: {28, 3}, 16: {27, 4},
		64: {25, 5}, 128: {24, 5}, 256: {22, 6}, MaxShards: {15, 6},
	} {
		f := NewFormat(total)
		if got := [2]int{f.Bits, f.Step}; got != want {
			t.Errorf("%d shards have the format %v, want %v", total, got, want)
		}
	}
}

func TestCoarseFormatsNeverOverflow(t *testing.T) {
	for total := MaxFineShards + 1; total <= MaxShards; total++ {
		f, largest := NewFormat(total), make([]int32, 1)
		refQuantize(largest, []float32{math.MaxFloat32}, []byte{254}, f.Bits, 0, false)
		if int(largest[0])*total > math.MaxInt32 {
			t.Fatalf("%d shards of %d overflow an int32", total, largest[0])
		}
		carryBits := 31 - f.Bits
		if bits.Len(uint(total-1)) > carryBits {
			t.Fatalf("%d shards overflow a digit of %v", total, f)
		}
		if word := 1 + f.Bits + (f.Bits/f.Step+1)*carryBits; word > 64 {
			t.Fatalf("%d shards need an accumulator of %d bits", total, word)
		}
		if exactBits := f.Bits - f.Step + 1; exactBits < 8 {
			t.Fatalf("%d shards do not sum bytes exactly, as metrics require", total)
		}
	}
}
