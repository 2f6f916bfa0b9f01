package allreduce

import "math/bits"

// Format is the fixed-point format of a sum. It determines the rounding.
type Format struct {
	Bits int // magnitude bits of a quantized value
	Step int // distance between the exponents that a block may have
}

// MaxFineShards is the largest number of shards whose format is never coarse.
const MaxFineShards = 4

// NewFormat returns the format of a sum over total shards. If coarse is set, it allows so few
// exponents that 64 bits hold an element's partial sum for all of them; see DESIGN.md.
func NewFormat(total int, coarse bool) Format {
	carryBits := bits.Len(uint(total))
	if !coarse || total <= MaxFineShards {
		return Format{Bits: 31 - carryBits, Step: 1}
	}
	// With as many bits as a float32 has, no value rounds up to 2^Bits, so one more shard fits.
	const significandBits = 24
	if tight := bits.Len(uint(total - 1)); 31-tight >= significandBits {
		carryBits = tight
	}
	// An accumulator word has a sign, the magnitude bits, and carry bits for each digit.
	magnitudeBits := 31 - carryBits
	digits := (63 - magnitudeBits) / carryBits
	return Format{Bits: magnitudeBits, Step: magnitudeBits/digits + 1}
}

// CanAccumulate reports whether shards can be added before the exponents are known.
func (f Format) CanAccumulate() bool { return f.Step > 1 }

// RoundUp raises each exponent to the next one that f allows. Those count down from the largest finite exponent.
func (f Format) RoundUp(exponents []byte) {
	if f.Step == 1 {
		return
	}
	for i, e := range exponents {
		if e = max(e, minExponent); e != nonFiniteExponent {
			exponents[i] = e + (nonFiniteExponent-1-e)%byte(f.Step)
		}
	}
}
