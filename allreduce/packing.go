package allreduce

import "math/bits"

// Packing is a lossless compression of an Encoding. Each group of 32 integers is zigzag-coded, and takes a byte for the
// width w of its largest, and 4 w bytes: w/8 planes with one byte of each integer, lowest first, and then w%8 planes with one
// bit of each. Divisors and an incomplete last group are copied.

const packGroup = 32

// PackSlack is the number of bytes that the kernels may access beyond the end of packed data.
const PackSlack = 5 * packGroup

// PackBufferSize returns the size of the buffer that Kernels.Pack needs for so many encoded bytes.
func PackBufferSize(encodedBytes int) int { return encodedBytes + encodedBytes/packGroup + PackSlack }

// walkPacked calls group for each group of encoded and verbatim for the other bytes, until one returns false.
func walkPacked(encoded []byte, e Encoding, group, verbatim func(b []byte) bool) bool {
	integerBytes, divisorBytes := e.Layout()
	for i := 0; len(encoded) >= packGroup*integerBytes; i++ {
		if i%(Block/packGroup) == 0 {
			if !verbatim(encoded[:divisorBytes]) {
				return false
			}
			encoded = encoded[divisorBytes:]
		}
		if !group(encoded[:packGroup*integerBytes]) {
			return false
		}
		encoded = encoded[packGroup*integerBytes:]
	}
	return verbatim(encoded)
}

// locateBit returns the position of bit k of integer i in the planes of a group of the given width.
func locateBit(width, i, k int) (index, bit int) {
	if k < width/8*8 {
		return k/8*packGroup + i, k % 8
	}
	return 4*k + i/8, i % 8
}

func refPack(packed, encoded []byte, e Encoding) int {
	out := packed[:0]
	walkPacked(encoded, e, func(group []byte) bool {
		out = refPackGroup(out, group)
		return true
	}, func(b []byte) bool {
		out = append(out, b...)
		return true
	})
	return len(out)
}

func refPackGroup(out, group []byte) []byte {
	size := len(group) / packGroup
	var codes [packGroup]uint32
	width := 0
	for i := range codes {
		v := int32(int8(group[i*size+size-1]))
		for b := size - 2; b >= 0; b-- {
			v = v<<8 | int32(group[i*size+b])
		}
		codes[i] = uint32(v<<1 ^ v>>31)
		width = max(width, bits.Len32(codes[i]))
	}

	planes := make([]byte, 4*width)
	for i, code := range codes {
		for k := range width {
			index, bit := locateBit(width, i, k)
			planes[index] |= byte(code>>k&1) << bit
		}
	}
	return append(append(out, byte(width)), planes...)
}

func refUnpack(encoded, packed []byte, e Encoding) bool {
	isValid := walkPacked(encoded, e, func(group []byte) bool {
		if len(packed) == 0 {
			return false
		}
		width := int(packed[0])
		if 4*width > len(group) || 1+4*width > len(packed) {
			return false
		}
		refUnpackGroup(group, packed[1:][:4*width])
		packed = packed[1+4*width:]
		return true
	}, func(b []byte) bool {
		n := copy(b, packed)
		packed = packed[n:]
		return n == len(b)
	})
	return isValid && len(packed) == 0
}

func refUnpackGroup(group, planes []byte) {
	size := len(group) / packGroup
	width := len(planes) / 4
	for i := range packGroup {
		code := uint32(0)
		for k := range width {
			index, bit := locateBit(width, i, k)
			code |= uint32(planes[index]>>bit&1) << k
		}
		v := code>>1 ^ -(code & 1)
		for b := range size {
			group[i*size+b] = byte(v >> (8 * b))
		}
	}
}
