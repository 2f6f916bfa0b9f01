package allreduce

import (
	"math"
	"math/bits"
)

// Narrowing requests fewer bits for the start of a vector. The zero value requests none.
type Narrowing struct {
	Len  int // elements; those of an incomplete last block keep 32 bits
	Bits int // 16, 8 or 6; 0: none
}

// maxShortShards is the largest number of shards that leaves each 8 magnitude bits in a 16-bit sum.
const maxShortShards = 127

const (
	// offsetBits is the number of fractional bits of a shard's offset.
	offsetBits = 16
	// maxOffsetQuantizerBits keeps a term within an int32 before its fractional bits are dropped.
	maxOffsetQuantizerBits = 30 - offsetBits
	// MaxDigits is the largest Quantizer.Digits.
	MaxDigits = 20
)

// Narrow applies n to the format of a sum over total shards.
func (f Format) Narrow(total int, n Narrowing) Format {
	if n.Bits == 0 {
		return f
	}
	f.NarrowLen = n.Len / Block * Block
	q := newShortQuantizer(min(total, maxShortShards), f.CanAccumulate())
	q.OffsetShards = total
	if n.Bits == 6 {
		q.Bits -= 2
	}
	// Beyond some thousand shards no accumulator fits, and the 32-bit quantizer is precise enough to need no offsets.
	f.NarrowQuantizer = f.Quantizer
	if fitted, fits := q.fitDigits(f.CanAccumulate()); fits {
		f.NarrowQuantizer = fitted
	}

	f.NarrowEncoding = map[int]Encoding{8: Dithered8, 6: Dithered6}[n.Bits]
	if total<<f.NarrowQuantizer.Bits <= math.MaxInt16 {
		f.NarrowEncoding |= Int16
	}
	return f
}

// newShortQuantizer returns the quantizer with as many bits as a 16-bit sum allows.
func newShortQuantizer(total int, accumulates bool) Quantizer {
	carryBits := bits.Len(uint(total))
	q := Quantizer{Bits: 15 - carryBits, Step: 1}
	if accumulates {
		q.Step = computeCoarseStep(q.Bits, carryBits)
	}
	return q
}

// Offset returns what a shard adds to its values before they are rounded down, in units of 2^-16, or 0 if they are rounded to nearest.
func (q Quantizer) Offset(shard int) int {
	if q.OffsetShards == 0 {
		return 0
	}
	return ((2*shard+1)<<(offsetBits-1) + q.OffsetShards/2) / q.OffsetShards
}

// fitDigits lays out the accumulator's digits. While they exceed 64 bits it raises Step, and Bits with it, so that the
// worst scale keeps its precision.
func (q Quantizer) fitDigits(accumulates bool) (fitted Quantizer, fits bool) {
	if !accumulates {
		return q, true
	}
	for ; q.Bits <= maxOffsetQuantizerBits; q.Bits++ {
		if fitted, fits = q.layOutDigits(); fits {
			return fitted, true
		}
		q.Step++
	}
	return q, false
}

func (q Quantizer) layOutDigits() (laidOut Quantizer, fits bool) {
	for level := range MaxDigits + 1 {
		bound := q.boundDigit(level)
		if bound == 0 {
			q.Digits = level
			return q, true
		}
		end := int(q.DigitStarts[level]) + bits.Len(uint(bound)) + 1
		if end > 64 || level == MaxDigits {
			break
		}
		q.DigitStarts[level+1] = uint8(end)
	}
	return q, false
}

// boundDigit returns the largest magnitude of a level's digit in the sum of all shards but one.
func (q Quantizer) boundDigit(level int) int {
	const one = 1 << offsetBits
	radix := 1 << q.Step
	// A term's values are in [-limit, limit) at this level, in units of 2^-16.
	limit := max(1, one<<q.Bits>>(level*q.Step))
	nextLimit := max(1, limit/radix)

	var sums [2]int
	smallest := [2]int{math.MaxInt, math.MaxInt}
	for shard := range q.OffsetShards {
		offset := q.Offset(shard)
		// The magnitudes of the lowest and the highest digit.
		extremes := [2]int{((radix-1)*offset + one - 1) / one, radix - ((radix-1)*offset+one)/one}
		if limit <= one { // The term is -1, 0 or 1, and nonzero only for offsets near 0 or 1.
			extremes = [2]int{
				max(boolToInt(offset < limit), (radix-1)*boolToInt(offset+nextLimit > one)),
				max(boolToInt(offset+limit > one), (radix-1)*boolToInt(offset < nextLimit)),
			}
		}
		for sign, magnitude := range extremes {
			sums[sign] += magnitude
			smallest[sign] = min(smallest[sign], magnitude)
		}
	}
	return max(sums[0]-smallest[0], sums[1]-smallest[1])
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
