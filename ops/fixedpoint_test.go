package ops

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
)

// fixedVector returns values of all magnitudes, mixed with edge cases for rounding and range.
func fixedVector(r *rand.Rand, n int) []float32 {
	edgeCases := []float32{0, float32(math.Copysign(0, -1)), 1e-45, -1e-38, math.MaxFloat32, -math.MaxFloat32, .5, 1.5, -2.5, 1}
	x := make([]float32, n)
	for i := range x {
		switch r.IntN(12) {
		case 0:
			x[i] = edgeCases[r.IntN(len(edgeCases))]
		default:
			x[i] = float32(math.Ldexp(r.NormFloat64(), (i/700)*37%250-125))
		}
	}
	return x
}

func TestFixedKernelsMatchReferenceBitForBit(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	plain := allreduce.Kernels{}.WithDefaults()
	if FixedBlock != allreduce.Block {
		t.Fatalf("FixedBlock is %d, want allreduce.Block = %d", FixedBlock, allreduce.Block)
	}
	for _, n := range []int{0, 1, 7, 255, 256, 257, 1000, 100003} {
		for _, bits := range []int{30, 28, 18, 15, 14, 6} {
			x, y := fixedVector(r, n), fixedVector(r, n)
			ours, theirs := make([]byte, (n+255)/256), make([]byte, (n+255)/256)
			for _, v := range [][]float32{x, y} {
				FixedExponents(ours, v)
				plain.Exponents(theirs, v)
			}
			if !slices.Equal(ours, theirs) {
				t.Fatalf("%d elements: exponents differ", n)
			}
			a, b := make([]int32, n), make([]int32, n)
			for i, v := range [][]float32{x, y} {
				offset := 0
				if bits <= 14 {
					offset = 1 + r.IntN(65535)
				}
				FixedQuantize(a, v, ours, bits, offset, i > 0)
				plain.Quantize(b, v, theirs, bits, offset, i > 0)
			}
			if !slices.Equal(a, b) {
				t.Fatalf("%d elements, %d bits: integers differ", n, bits)
			}
			for i := range a { // cover the full range of sums
				a[i] = int32(r.Uint32())
			}
			copy(b, a)
			FixedAdd(a, a)
			plain.Add(b, b)
			if !slices.Equal(a, b) {
				t.Fatalf("%d elements: sums differ", n)
			}
			p, q := make([]float32, n), make([]float32, n)
			plain.Dequantize(q, b, theirs, bits)
			FixedDequantize(p, a, ours, bits)
			if !slices.Equal(floatBits(p), floatBits(q)) {
				t.Fatalf("%d elements, %d bits: values differ", n, bits)
			}
		}
	}
}

// The device operations are bit-identical to applying the host kernels to each vector in turn.
func TestFixedVectorsMatchHostKernels(t *testing.T) {
	const length, bits = 20*FixedBlock + 77, 27
	r := rand.New(rand.NewPCG(5, 6))
	for _, count := range []int{1, 3} {
		withCPUScope(t, func(s *Scope) error {
			var values [][]float32
			var vectors []torch.Tensor
			for range count {
				v := fixedVector(r, length)
				values, vectors = append(values, v), append(vectors, From(s, v, length))
			}
			for _, span := range [][2]int{{0, length}, {0, 0}, {FixedBlock, 3 * FixedBlock}, {17 * FixedBlock, length}} {
				lo, hi := span[0], span[1]
				e, want := make([]byte, (hi-lo+FixedBlock-1)/FixedBlock), make([]byte, (hi-lo+FixedBlock-1)/FixedBlock)
				q, sum := make([]int32, hi-lo), make([]int32, hi-lo)
				for i := range q {
					q[i] = 99 // stale data, which must be overwritten
				}
				for _, v := range values {
					FixedExponents(want, v[lo:hi])
				}
				read := s.StartExponents(vectors, lo, hi, nil)
				if s.Err() == nil {
					s.Fail(read.Exponents(e))
				}
				for i, v := range values {
					FixedQuantize(sum, v[lo:hi], want, bits, 0, i > 0)
				}
				read = s.StartQuantize(FixedTerms{Tensors: vectors}, lo, e, allreduce.Format{Quantizer: allreduce.Quantizer{Bits: bits, Step: 1}}, q)
				if s.Err() == nil {
					s.Fail(read.Wait())
				}
				if s.Err() == nil && (!slices.Equal(e, want) || !slices.Equal(q, sum)) {
					t.Errorf("%d vectors, elements %d to %d: exponents or integers differ", count, lo, hi)
				}
			}
			return s.Err()
		})
	}
	withCPUScope(t, func(s *Scope) error {
		c := s.Child()
		c.StartExponents([]torch.Tensor{c.Zeros(Float32, FixedBlock)}, FixedBlock, 3*FixedBlock, nil)
		if err := c.Err(); err == nil || !strings.Contains(err.Error(), "elements 256 to 768 of 256") {
			t.Errorf("range out of bounds: got error %v", err)
		}
		c.err = nil
		c.Close()
		return nil
	})
}

func floatBits(x []float32) []int32 {
	return unsafe.Slice((*int32)(unsafe.Pointer(unsafe.SliceData(x))), len(x))
}

func TestFixedKernelsDetectNonFinite(t *testing.T) {
	for _, v := range []float32{float32(math.NaN()), float32(math.Inf(1)), float32(math.Inf(-1))} {
		x := make([]float32, 600)
		x[300] = v
		e := make([]byte, 3)
		FixedExponents(e, x)
		if !slices.Equal(e, []byte{0, 255, 0}) {
			t.Errorf("%g has exponents %v, want 255 for its block", v, e)
		}
	}
}

func BenchmarkFixed(b *testing.B) {
	const n = 1 << 18
	x, q, e := fixedVector(rand.New(rand.NewPCG(1, 2)), n), make([]int32, n), make([]byte, n/256)
	plain := allreduce.Kernels{}.WithDefaults()
	custom := FixedKernels()
	for name, k := range map[string]allreduce.Kernels{"plain": plain, "ours": custom} {
		for loop, f := range map[string]func(){
			"exponents":  func() { k.Exponents(e, x) },
			"quantize":   func() { k.Quantize(q, x, e, 28, 0, true) },
			"dequantize": func() { k.Dequantize(x, q, e, 28) },
			"add":        func() { k.Add(q, q) },
		} {
			b.Run(loop+"/"+name, func(b *testing.B) {
				b.SetBytes(4 * n)
				for b.Loop() {
					f()
				}
			})
		}
	}
}

func TestFixedEncodingsMatchReference(t *testing.T) {
	reference := allreduce.Kernels{}.WithDefaults()
	r := rand.New(rand.NewPCG(1, 2))
	var q []int32
	for _, largest := range []int32{0, 1, 127, 128, 254, 255, 762, 5000, 32766, 32767, 1 << 25, 1<<30 - 1} {
		q = append(q, largest, -largest)
		for range FixedBlock - 2 {
			q = append(q, r.Int32N(2*largest+1)-largest)
		}
	}
	for _, e := range []allreduce.Encoding{allreduce.Int16, allreduce.Dithered8, allreduce.Dithered6 | allreduce.Int16} {
		q := q
		if e.Partial() == allreduce.Int16 {
			q = q[:10*FixedBlock]
		}
		got, want := make([]byte, e.Bytes(len(q))), make([]byte, e.Bytes(len(q)))
		FixedEncode(got, q, e)
		reference.Encode(want, q, e)
		if !slices.Equal(got, want) {
			t.Errorf("the bytes of encoding %d differ", e)
		}
		decoded, rounded := make([]int32, len(q)), slices.Clone(q)
		FixedDecode(decoded, got, e)
		reference.Round(rounded, e)
		if !slices.Equal(decoded, rounded) {
			t.Errorf("the integers of encoding %d differ", e)
		}
	}
}
