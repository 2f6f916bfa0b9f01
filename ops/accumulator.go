package ops

// #include "csrc/accumulator.h"
import "C"

import (
	"runtime"
	"unsafe"

	"mp/allreduce"

	torch "github.com/wangkuiyi/gotorch"
)

// Accumulator holds any number of float32 vectors in the memory of two. In a fixed-point sum it gives
// the same bits as those vectors would, whatever the other terms are. See csrc/accumulator.h.
type Accumulator struct {
	Tensor torch.Tensor // int64 [blocks, accumulatorRow]

	format allreduce.Format
	host   []int64 // aliases Tensor; nil on a GPU
}

const accumulatorRow = C.MP_ACCUMULATOR_ROW

// NewAccumulator returns an accumulator for vectors of the given length, whose tensor belongs to s.
// format must come from allreduce.NewFormat and allow accumulation.
func NewAccumulator(s *Scope, length int, format allreduce.Format) *Accumulator {
	a := &Accumulator{Tensor: s.Zeros(Int64, int64((length+FixedBlock-1)/FixedBlock), accumulatorRow), format: format}
	if s.err == nil && s.device.IsCPU() {
		bytes, err := Bytes(a.Tensor)
		s.Fail(err)
		a.host = unsafe.Slice(cPointer[int64](bytes), len(bytes)/8)
	}
	return a
}

// Add enqueues the addition of the index-th vector, which is that of shard. Index 0 discards the earlier ones. There is
// room for all shards of a sum but one.
func (a *Accumulator) Add(s *Scope, vector torch.Tensor, index, shard int) {
	if s.err != nil {
		return
	}
	message := s.errorBuffer()
	status := C.mp_accumulate(handle(a.Tensor), handle(vector), C.int(index), C.int(shard), formatToC(a.format), &message[0])
	runtime.KeepAlive(vector)
	s.Fail(statusError(status, "accumulate", message))
}

// Exponents is FixedExponents for the blocks from element lo on. It needs an accumulator on the CPU.
func (a *Accumulator) Exponents(exponents []byte, lo int) {
	C.mp_accumulator_exponents(cPointer[C.uint8_t](exponents), a.rows(lo, len(exponents)), C.int64_t(len(exponents)*FixedBlock))
}

// AddQuantized adds the quantized vectors from element lo on to q, which must not span a change of format. It needs
// an accumulator on the CPU.
func (a *Accumulator) AddQuantized(q []int32, exponents []byte, lo int) {
	checkFixedLengths(len(exponents), len(q), len(q))
	format := quantizerToC(a.format.At(lo))
	C.mp_accumulator_quantize(cPointer[C.int32_t](q), a.rows(lo, len(exponents)), cPointer[C.uint8_t](exponents), C.int64_t(len(q)), format, 1)
}

// rows returns the address of the rows from element lo on, and panics if there are fewer than n.
func (a *Accumulator) rows(lo, n int) *C.int64_t {
	return cPointer[C.int64_t](a.host[lo/FixedBlock*accumulatorRow:][:n*accumulatorRow])
}

// FindNonFinite returns the first element that was NaN or infinite in any vector, and the index of
// the first such vector. Both are -1 if there is none. It synchronizes with the device.
func (a *Accumulator) FindNonFinite(s *Scope) (element, index int) {
	const nonFiniteExponent = 255
	for block, exponent := range Values[int64](s, s.Contiguous(s.Narrow(a.Tensor, 1, FixedBlock, 1))) {
		if exponent != nonFiniteExponent {
			continue
		}
		for i, word := range Values[int64](s, s.Narrow(a.Tensor, 0, int64(block), 1)) {
			if word != 0 {
				return block*FixedBlock + i, int(word) - 1
			}
		}
	}
	return -1, -1
}
