package allreduce

import "math/bits"

// Quantizer is the rule by which each shard becomes integers.
type Quantizer struct {
	Bits int // magnitude bits of a quantized value
	Step int // distance between the exponents that a block may have

	// OffsetShards is the number of shards if each is rounded down after adding its own Offset; 0: all round to nearest.
	OffsetShards int
	// An accumulator of such terms has Digits digits, of which the j-th takes the bits from DigitStarts[j] to DigitStarts[j+1].
	Digits      int
	DigitStarts [MaxDigits + 1]uint8
}

// Format is the fixed-point format of a sum. It determines the rounding.
type Format struct {
	Quantizer

	// The first NarrowLen elements, a multiple of Block, have a quantizer and an encoding of their own.
	NarrowLen       int
	NarrowQuantizer Quantizer
	NarrowEncoding  Encoding
}

// MaxFineShards is the largest number of shards whose format is not coarse.
const MaxFineShards = 4

// NewFormat returns the format of a sum over total shards. Beyond MaxFineShards it is coarse: it allows so few
// exponents that 64 bits hold an element's partial sum for all of them; see DESIGN.md.
func NewFormat(total int) Format {
	carryBits := bits.Len(uint(total))
	if total <= MaxFineShards {
		return Format{Quantizer: Quantizer{Bits: 31 - carryBits, Step: 1}}
	}
	// With as many bits as a float32 has, no value rounds up to 2^Bits, so one more shard fits.
	const significandBits = 24
	if tight := bits.Len(uint(total - 1)); 31-tight >= significandBits {
		carryBits = tight
	}
	return Format{Quantizer: Quantizer{Bits: 31 - carryBits, Step: computeCoarseStep(31-carryBits, carryBits)}}
}

// computeCoarseStep returns the smallest step at which an accumulator word has room for a sign, the magnitude
// bits, and carry bits for each digit.
func computeCoarseStep(magnitudeBits, carryBits int) int {
	digits := (63 - magnitudeBits) / carryBits
	return magnitudeBits/digits + 1
}

// At returns the quantizer of an element.
func (f Format) At(element int) Quantizer {
	if element < f.NarrowLen {
		return f.NarrowQuantizer
	}
	return f.Quantizer
}

// span is a range of elements with one format.
type span struct {
	lo, hi   int
	encoding Encoding
}

// split divides the elements [lo, hi) where the format changes, and returns the last span first.
func (f Format) split(lo, hi int) []span {
	narrow := span{lo: lo, hi: min(hi, f.NarrowLen), encoding: f.NarrowEncoding}
	switch {
	case lo >= f.NarrowLen:
		return []span{{lo: lo, hi: hi}}
	case hi <= f.NarrowLen:
		return []span{narrow}
	}
	return []span{{lo: f.NarrowLen, hi: hi}, narrow}
}

// CanAccumulate reports whether shards can be added before the exponents are known.
func (f Format) CanAccumulate() bool { return f.Step > 1 }

// RoundUp raises each exponent to the next one that q allows. Those count down from the largest finite exponent.
func (q Quantizer) RoundUp(exponents []byte) {
	if q.Step == 1 {
		return
	}
	for i, e := range exponents {
		if e = max(e, minExponent); e != nonFiniteExponent {
			exponents[i] = e + (nonFiniteExponent-1-e)%byte(q.Step)
		}
	}
}
