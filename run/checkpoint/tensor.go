package checkpoint

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
)

// DType is the type of a tensor's elements.
type DType uint8

// The element types of PyTorch and safetensors. Weights use the first four; the others occur in
// auxiliary tensors.
const (
	F64 DType = iota + 1
	F32
	F16
	BF16
	I64
	I32
	U8
	Bool
	I8
	I16
	U16
	U32
	U64
	F8E4M3
	F8E5M2
	C64    // two float32
	F8E8M0 // a scale: a power of two
)

// dtypeNames has the size and the names of an element type.
type dtypeNames struct {
	size        int // in bytes
	safetensors string
	torch       string // as in torch.float32
	storage     string // PyTorch's storage class; empty if it has none
}

var dtypes = map[DType]dtypeNames{
	F64:    {8, "F64", "float64", "DoubleStorage"},
	F32:    {4, "F32", "float32", "FloatStorage"},
	F16:    {2, "F16", "float16", "HalfStorage"},
	BF16:   {2, "BF16", "bfloat16", "BFloat16Storage"},
	I64:    {8, "I64", "int64", "LongStorage"},
	I32:    {4, "I32", "int32", "IntStorage"},
	U8:     {1, "U8", "uint8", "ByteStorage"},
	Bool:   {1, "BOOL", "bool", "BoolStorage"},
	I8:     {1, "I8", "int8", "CharStorage"},
	I16:    {2, "I16", "int16", "ShortStorage"},
	U16:    {2, "U16", "uint16", ""},
	U32:    {4, "U32", "uint32", ""},
	U64:    {8, "U64", "uint64", ""},
	F8E4M3: {1, "F8_E4M3", "float8_e4m3fn", ""},
	F8E5M2: {1, "F8_E5M2", "float8_e5m2", ""},
	C64:    {8, "C64", "complex64", "ComplexFloatStorage"},
	F8E8M0: {1, "F8_E8M0", "float8_e8m0fnu", ""},
}

// findDType returns the only type that matches, or 0.
func findDType(matches func(dtypeNames) bool) DType {
	for d, names := range dtypes {
		if matches(names) {
			return d
		}
	}
	return 0
}

// String returns the type's name in a safetensors header: "F32", "BF16", "BOOL", ...
func (d DType) String() string {
	return cmp.Or(dtypes[d].safetensors, fmt.Sprintf("DType(%d)", uint8(d)))
}

// Size returns the size of one element in bytes, or 0 for an unknown type.
func (d DType) Size() int { return dtypes[d].size }

// Tensor is a named, little-endian, C-contiguous array. Data holds product(Shape) elements. An
// empty Shape is a scalar.
type Tensor struct {
	Name  string
	DType DType
	Shape []int64
	Data  []byte

	mapped *mappedFiles // the mappings that Data points into; nil if it is on the heap
}

// Len returns the number of elements.
func (t Tensor) Len() int {
	if size := t.DType.Size(); size > 0 {
		return len(t.Data) / size
	}
	return 0
}

// FromFloat32s returns an F32 tensor with the given values. The product of shape must equal
// len(values).
func FromFloat32s(name string, shape []int64, values []float32) Tensor {
	data := make([]byte, 4*len(values))
	for i, v := range values {
		binary.LittleEndian.PutUint32(data[4*i:], math.Float32bits(v))
	}
	return Tensor{Name: name, DType: F32, Shape: shape, Data: data}
}

// Float32s returns the elements as float32, rounding wider types.
func (t Tensor) Float32s() []float32 {
	out := make([]float32, t.Len())
	for i := range out {
		out[i] = float32(t.valueAt(i))
	}
	return out
}

// valueAt returns element i as float64; integers beyond 2^53 are rounded.
func (t Tensor) valueAt(i int) float64 {
	switch d := t.Data; t.DType {
	case F64:
		return math.Float64frombits(binary.LittleEndian.Uint64(d[8*i:]))
	case F32:
		return float64(math.Float32frombits(binary.LittleEndian.Uint32(d[4*i:])))
	case F16:
		return decodeFloat16(binary.LittleEndian.Uint16(d[2*i:]))
	case BF16:
		return float64(math.Float32frombits(uint32(binary.LittleEndian.Uint16(d[2*i:])) << 16))
	case I64:
		return float64(int64(binary.LittleEndian.Uint64(d[8*i:])))
	case I32:
		return float64(int32(binary.LittleEndian.Uint32(d[4*i:])))
	case I8:
		return float64(int8(d[i]))
	case I16:
		return float64(int16(binary.LittleEndian.Uint16(d[2*i:])))
	case U16:
		return float64(binary.LittleEndian.Uint16(d[2*i:]))
	case U32:
		return float64(binary.LittleEndian.Uint32(d[4*i:]))
	case U64:
		return float64(binary.LittleEndian.Uint64(d[8*i:]))
	case F8E5M2: // the upper half of a float16
		return decodeFloat16(uint16(d[i]) << 8)
	case F8E4M3:
		return decodeFloat8(d[i])
	case F8E8M0:
		if d[i] == 255 {
			return math.NaN()
		}
		return math.Ldexp(1, int(d[i])-127)
	case C64: // the real part
		return float64(math.Float32frombits(binary.LittleEndian.Uint32(d[8*i:])))
	default:
		return float64(d[i])
	}
}

// decodeFloat16 decodes IEEE 754 binary16: 1 sign bit, 5 exponent bits (bias 15) and 10 fraction
// bits.
func decodeFloat16(bits uint16) float64 {
	sign := 1.0
	if bits>>15 == 1 {
		sign = -1
	}
	exponent := int(bits >> 10 & 31)
	fraction := float64(bits & 1023)
	switch exponent {
	case 0:
		return sign * math.Ldexp(fraction, -24)
	case 31:
		if fraction != 0 {
			return math.NaN()
		}
		return math.Inf(int(sign))
	}
	return sign * math.Ldexp(1024+fraction, exponent-25)
}

// decodeFloat8 decodes PyTorch's float8_e4m3fn: bias 7, no infinities, and NaN if all exponent and
// fraction bits are set.
func decodeFloat8(bits byte) float64 {
	sign := 1.0
	if bits>>7 == 1 {
		sign = -1
	}
	exponent := int(bits >> 3 & 15)
	fraction := float64(bits & 7)
	switch {
	case bits&127 == 127:
		return math.NaN()
	case exponent == 0:
		return sign * math.Ldexp(fraction, -9)
	}
	return sign * math.Ldexp(8+fraction, exponent-10)
}

// maxDims is PyTorch's limit on the number of dimensions.
const maxDims = 64

// tensorBytes returns the data size of a tensor with the given shape and type. It rejects negative
// dimensions and overflow.
func tensorBytes(shape []int64, d DType) (int64, error) {
	if d.Size() == 0 {
		return 0, fmt.Errorf("unknown element type %v", d)
	}
	if len(shape) > maxDims {
		return 0, fmt.Errorf("%d dimensions, more than %d", len(shape), maxDims)
	}

	n := int64(d.Size())
	empty := false
	for _, s := range shape {
		if s < 0 {
			return 0, fmt.Errorf("negative dimension %d", s)
		}
		if s == 0 {
			empty = true
			continue
		}
		if n > math.MaxInt64/s {
			return 0, fmt.Errorf("shape %v overflows", shape)
		}
		n *= s
	}
	if empty {
		return 0, nil
	}
	return n, nil
}

// ShapeString returns "64x3x7x7", or "scalar".
func (t Tensor) ShapeString() string {
	if len(t.Shape) == 0 {
		return "scalar"
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(t.Shape), " ", "x"), "[]")
}

// Stats summarizes the finite elements of a tensor.
type Stats struct {
	Mean, Std, Min, Max float64 // Std is the population standard deviation; all are 0 if no element is finite
	NonFinite           int     // elements that are NaN or infinite
}

// Stats computes the summary in float64 without copying the data. It divides the elements by the
// largest magnitude to avoid overflow.
func (t Tensor) Stats() Stats {
	s := Stats{Min: math.Inf(1), Max: math.Inf(-1)}
	count := 0
	forEachFinite := func(fn func(v float64)) {
		for i := range t.Len() {
			if v := t.valueAt(i); !math.IsNaN(v) && !math.IsInf(v, 0) {
				fn(v)
			}
		}
	}

	forEachFinite(func(v float64) {
		count++
		s.Min = min(s.Min, v)
		s.Max = max(s.Max, v)
	})
	s.NonFinite = t.Len() - count
	if count == 0 {
		return Stats{NonFinite: s.NonFinite}
	}

	largest := max(-s.Min, s.Max)
	if largest == 0 {
		return s
	}

	n := float64(count)
	sum := 0.0
	squares := 0.0
	forEachFinite(func(v float64) { sum += v / largest })
	mean := sum / n
	forEachFinite(func(v float64) { squares += (v/largest - mean) * (v/largest - mean) })
	s.Mean = mean * largest
	s.Std = math.Sqrt(squares/n) * largest
	return s
}
