package allreduce

import (
	"encoding/binary"
	"math"
)

// Encoding is the form in which the integers of a sum are sent. All but Int32 need whole blocks, and
// partial sums of at most 32767 in magnitude.
type Encoding int

const (
	Int32 Encoding = iota
	Int16
	// Int8 sends partial sums as Int16, and rounds the complete sum once. A block has its divisor as a uint16, and then the
	// quotients, rounded to nearest even. The divisor is the smallest positive integer that keeps them within 127.
	Int8
)

// int8BlockBytes is the size of a block in the encoding Int8.
const int8BlockBytes = 2 + Block

// Partial returns the encoding of partial sums, which is exact.
func (e Encoding) Partial() Encoding { return min(e, Int16) }

// Bytes returns the size of n encoded integers.
func (e Encoding) Bytes(n int) int {
	switch e {
	case Int16:
		return 2 * n
	case Int8:
		return n / Block * int8BlockBytes
	}
	return 4 * n
}

// Len is the inverse of Bytes.
func (e Encoding) Len(bytes int) int { return bytes * Block / e.Bytes(Block) }

// Round gives the complete sums in q the values that they have after being sent in e. A second call may change them again.
func (k Kernels) Round(q []int32, e Encoding) {
	if e != Int8 {
		return
	}
	buffer := make([]byte, e.Bytes(min(len(q), quantizeStride)))
	for lo := 0; lo < len(q); lo += quantizeStride {
		part := q[lo:min(lo+quantizeStride, len(q))]
		encoded := buffer[:e.Bytes(len(part))]
		k.Encode(encoded, part)
		k.Decode(part, encoded)
	}
}

func refEncode(encoded []byte, q []int32) {
	if len(encoded) == Int16.Bytes(len(q)) {
		for i, v := range q {
			binary.LittleEndian.PutUint16(encoded[2*i:], uint16(v))
		}
		return
	}
	for b := range len(q) / Block {
		block := q[b*Block:][:Block]
		largest := int32(1)
		for _, v := range block {
			largest = max(largest, v, -v)
		}
		divisor := (largest-1)/math.MaxInt8 + 1

		out := encoded[b*int8BlockBytes:]
		binary.LittleEndian.PutUint16(out, uint16(divisor))
		for i, v := range block {
			out[2+i] = byte(int8(math.RoundToEven(float64(v) / float64(divisor))))
		}
	}
}

func refDecode(q []int32, encoded []byte) {
	if len(encoded) == Int16.Bytes(len(q)) {
		for i := range q {
			q[i] = int32(int16(binary.LittleEndian.Uint16(encoded[2*i:])))
		}
		return
	}
	for b := range len(q) / Block {
		in := encoded[b*int8BlockBytes:][:int8BlockBytes]
		divisor := int32(binary.LittleEndian.Uint16(in))
		for i, quotient := range in[2:] {
			q[b*Block+i] = int32(int8(quotient)) * divisor
		}
	}
}
