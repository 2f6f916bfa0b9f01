package allreduce

import (
	"encoding/binary"
	"math"
)

// Encoding is the form in which the integers of a sum are sent, before any packing. All but Int32 need whole blocks.
//
// One that rounds does so once, to the complete sum. A block then has its divisor, followed by a byte for each quotient.
// The divisor is the smallest positive integer that keeps the quotients within their limit.
type Encoding int

const (
	Int32 Encoding = 0
	// Int16 needs partial sums of at most 32767 in magnitude. It can be combined with Dithered8 or Dithered6.
	Int16 Encoding = 1
	// Dithered8 and Dithered6 round the result down after adding a dither, within 127 and 31. Their divisor is an int32.
	Dithered8 Encoding = 4
	Dithered6 Encoding = 8
)

// Partial returns the encoding of partial sums, which is exact.
func (e Encoding) Partial() Encoding { return e & Int16 }

func (e Encoding) rounds() bool { return e != e.Partial() }

// Layout returns the size of an integer, and of the divisor that precedes each block, in bytes.
func (e Encoding) Layout() (integerBytes, divisorBytes int) {
	switch e {
	case Int32:
		return 4, 0
	case Int16:
		return 2, 0
	}
	return 1, 4
}

// Bytes returns the size of n encoded integers.
func (e Encoding) Bytes(n int) int {
	integerBytes, divisorBytes := e.Layout()
	return n*integerBytes + n/Block*divisorBytes
}

// Len is the inverse of Bytes.
func (e Encoding) Len(bytes int) int { return bytes * Block / e.Bytes(Block) }

// Round gives the complete sums in q the values that they have after being sent in e. A second call may change them again.
func (k Kernels) Round(q []int32, e Encoding) {
	if !e.rounds() {
		return
	}
	buffer := make([]byte, e.Bytes(min(len(q), quantizeStride)))
	for lo := 0; lo < len(q); lo += quantizeStride {
		part := q[lo:min(lo+quantizeStride, len(q))]
		encoded := buffer[:e.Bytes(len(part))]
		k.Encode(encoded, part, e)
		k.Decode(part, encoded, e)
	}
}

func refEncode(encoded []byte, q []int32, e Encoding) {
	if e == Int16 {
		for i, v := range q {
			binary.LittleEndian.PutUint16(encoded[2*i:], uint16(v))
		}
		return
	}
	for b := range len(q) / Block {
		refRoundBlock(encoded[e.Bytes(b*Block):], q[b*Block:][:Block], e)
	}
}

func refRoundBlock(encoded []byte, block []int32, e Encoding) {
	limit := int32(127)
	if e&Dithered6 != 0 {
		limit = 31
	}
	largest := int32(1)
	// The sums themselves seed the dither, so it varies between steps without being state.
	seed := uint32(0)
	for i, v := range block {
		largest = max(largest, v, -v)
		seed += uint32(v) * uint32(2*i+1)
	}
	divisor := (largest-1)/limit + 1

	binary.LittleEndian.PutUint32(encoded, uint32(divisor))
	for i, v := range block {
		dither := uint64(hashDither(seed, i)) * uint64(divisor) >> 32
		encoded[4+i] = byte(int8(math.Floor((float64(v) + float64(dither)) / float64(divisor))))
	}
}

// hashDither returns uniform bits for element i of a block. Its last steps are the finalizer of MurmurHash3.
func hashDither(seed uint32, i int) uint32 {
	h := seed*0x9e3779b1 + uint32(i)
	h = (h ^ h>>16) * 0x85ebca6b
	h = (h ^ h>>13) * 0xc2b2ae35
	return h ^ h>>16
}

func refDecode(q []int32, encoded []byte, e Encoding) {
	if e == Int16 {
		for i := range q {
			q[i] = int32(int16(binary.LittleEndian.Uint16(encoded[2*i:])))
		}
		return
	}
	for b := range len(q) / Block {
		in := encoded[e.Bytes(b*Block):][:e.Bytes(Block)]
		divisor := int32(binary.LittleEndian.Uint32(in))
		for i, quotient := range in[4:] {
			q[b*Block+i] = int32(int8(quotient)) * divisor
		}
	}
}
