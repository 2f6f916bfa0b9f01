package allreduce

import "math"

// Kernels holds the inner loops of the fixed-point sum. Every implementation must be bit-identical
// to the reference one, which a nil function selects.
//
// exponents has one byte per Block elements of the float32 vector; the last block may be shorter.
// The byte is the block's maximum biased exponent, or 255 if it contains NaN or Inf. An element x
// in a block with exponent e is quantized to x * 2^(bits + 126 - max(e, minExponent)), rounded to
// nearest even, or down after adding a Quantizer.Offset. The magnitude of that integer is at most 2^bits.
type Kernels struct {
	// Exponents raises each entry of exponents to the maximum exponent of its block in x.
	Exponents func(exponents []byte, x []float32)
	// Quantize stores the quantized x in q, or adds it to q if add is set. No exponent may be 255.
	Quantize func(q []int32, x []float32, exponents []byte, bits, offset int, add bool)
	// Dequantize converts q to float32, rounding to nearest even, and stores it in x.
	Dequantize func(x []float32, q []int32, exponents []byte, bits int)
	// Add adds src to dst. The lengths must be equal.
	Add func(dst, src []int32)

	// Encode and Decode convert between whole blocks of integers and any Encoding but Int32.
	Encode func(encoded []byte, q []int32, e Encoding)
	Decode func(q []int32, encoded []byte, e Encoding)

	// Pack packs encoded into a buffer of PackBufferSize, and returns the length of the result.
	Pack func(packed, encoded []byte, e Encoding) int
	// Unpack fills encoded, and reports whether packed has exactly its integers. packed needs PackSlack more bytes of capacity.
	Unpack func(encoded, packed []byte, e Encoding) bool
}

// WithDefaults returns k with nil functions replaced by the reference implementations.
func (k Kernels) WithDefaults() Kernels {
	if k.Exponents == nil {
		k.Exponents = refExponents
	}
	if k.Quantize == nil {
		k.Quantize = refQuantize
	}
	if k.Dequantize == nil {
		k.Dequantize = refDequantize
	}
	if k.Add == nil {
		k.Add = refAdd
	}
	if k.Encode == nil {
		k.Encode = refEncode
	}
	if k.Decode == nil {
		k.Decode = refDecode
	}
	if k.Pack == nil {
		k.Pack = refPack
	}
	if k.Unpack == nil {
		k.Unpack = refUnpack
	}
	return k
}

// minExponent keeps every scale factor a normal float32. Blocks of smaller values are quantized in
// increments of 2^(-94-bits), which flushes denormals to zero.
const minExponent = 32

// nonFiniteExponent is the exponent of a block that contains NaN or Inf.
const nonFiniteExponent = 255

func refExponents(exponents []byte, x []float32) {
	for b := range exponents {
		var maxBits uint32
		for _, v := range x[b*Block : min((b+1)*Block, len(x))] {
			maxBits = max(maxBits, math.Float32bits(v)&^(1<<31))
		}
		exponents[b] = max(exponents[b], byte(maxBits>>23))
	}
}

func refQuantize(q []int32, x []float32, exponents []byte, bits, offset int, add bool) {
	for b, e := range exponents {
		lo, hi := b*Block, min((b+1)*Block, len(x))
		factor := pow2(bits + 126 - max(int(e), minExponent))
		q := q[lo:hi]
		for i, v := range x[lo:hi] {
			r := int32(math.RoundToEven(float64(v * factor)))
			if offset != 0 {
				r = (int32(math.Floor(float64(v*factor)*(1<<offsetBits))) + int32(offset)) >> offsetBits
			}
			if add {
				r += q[i]
			}
			q[i] = r
		}
	}
}

func refDequantize(x []float32, q []int32, exponents []byte, bits int) {
	for b, e := range exponents {
		lo, hi := b*Block, min((b+1)*Block, len(x))
		factor := pow2(max(int(e), minExponent) - 126 - bits)
		x := x[lo:hi]
		for i, v := range q[lo:hi] {
			x[i] = float32(v) * factor
		}
	}
}

func refAdd(dst, src []int32) {
	dst = dst[:len(src)]
	for i, v := range src {
		dst[i] += v
	}
}

// pow2 returns 2^n for -126 <= n <= 127.
func pow2(n int) float32 { return math.Float32frombits(uint32(n+127) << 23) }
