package allreduce

import "math/bits"

// Format is the fixed-point format of a sum. It determines the rounding.
type Format struct {
	Bits int // magnitude bits of a quantized value
	Step int // distance between the exponents that a block may have

	// The sums of the first NarrowLen elements, a multiple of Block, fit in 16 bits. They have their own Bits and Step.
	NarrowLen, NarrowBits, NarrowStep int
	// ByteResult rounds their complete sums to 8 bits.
	ByteResult bool
}

// MaxNarrowShards is the largest number of shards that leaves each 8 magnitude bits in a 16-bit sum.
const MaxNarrowShards = 127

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
	return Format{Bits: 31 - carryBits, Step: computeCoarseStep(31-carryBits, carryBits)}
}

// computeCoarseStep returns the smallest step at which an accumulator word has room for a sign, the magnitude
// bits, and carry bits for each digit.
func computeCoarseStep(magnitudeBits, carryBits int) int {
	digits := (63 - magnitudeBits) / carryBits
	return magnitudeBits/digits + 1
}

// Narrowing requests fewer bits for the start of a vector. The zero value requests none.
type Narrowing struct {
	Len      int // elements; those of an incomplete last block keep 32 bits
	Encoding Encoding
}

// Narrow applies n to the format of a sum over total shards, at most MaxNarrowShards.
func (f Format) Narrow(total int, n Narrowing) Format {
	if n.Encoding == Int32 {
		return f
	}
	carryBits := bits.Len(uint(total))
	f.NarrowLen = n.Len / Block * Block
	f.NarrowBits = 15 - carryBits
	f.NarrowStep = 1
	if f.CanAccumulate() {
		f.NarrowStep = computeCoarseStep(f.NarrowBits, carryBits)
	}
	f.ByteResult = n.Encoding == Int8
	return f
}

// At returns the Bits and Step of an element, as the format of a vector without a narrow part.
func (f Format) At(element int) Format {
	if element < f.NarrowLen {
		return Format{Bits: f.NarrowBits, Step: f.NarrowStep}
	}
	return Format{Bits: f.Bits, Step: f.Step}
}

// span is a range of elements with one format.
type span struct {
	lo, hi   int
	encoding Encoding
}

// split divides the elements [lo, hi) where the format changes, and returns the last span first.
func (f Format) split(lo, hi int) []span {
	narrow := span{lo: lo, hi: min(hi, f.NarrowLen), encoding: Int16}
	if f.ByteResult {
		narrow.encoding = Int8
	}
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
