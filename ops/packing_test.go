package ops

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"

	"mp/allreduce"
)

var packedEncodings = []allreduce.Encoding{allreduce.Int32, allreduce.Int16, allreduce.Dithered8 | allreduce.Int16, allreduce.Dithered6}

// encodeRandom returns n integers in e. Their groups of 32 have all widths from least to most.
func encodeRandom(n, least, most int, e allreduce.Encoding) []byte {
	r := rand.New(rand.NewPCG(1, 2))
	q := make([]int32, n)
	width := 0
	for i := range q {
		if i%32 == 0 {
			width = least + r.IntN(most-least+1)
		}
		q[i] = int32(int64(int32(r.Uint32())) >> (32 - width) * int64(min(width, 1)))
	}
	if e == allreduce.Int32 {
		return unsafe.Slice(cPointer[byte](q), 4*n)
	}
	encoded := make([]byte, e.Bytes(n))
	FixedEncode(encoded, q, e)
	return encoded
}

func pack(k allreduce.Kernels, encoded []byte, e allreduce.Encoding) []byte {
	packed := bytes.Repeat([]byte{0xff}, allreduce.PackBufferSize(len(encoded)))
	return packed[:k.Pack(packed, encoded, e)]
}

func TestPackingMatchesReferenceAndIsLossless(t *testing.T) {
	ours := FixedKernels().WithDefaults()
	reference := allreduce.Kernels{}.WithDefaults()
	for _, e := range packedEncodings {
		for _, n := range []int{0, 5, 37, FixedBlock, 40 * FixedBlock} {
			if e != allreduce.Int32 && n%FixedBlock != 0 {
				continue
			}
			t.Run(fmt.Sprintf("%d integers in encoding %d", n, e), func(t *testing.T) {
				most := 32
				if e != allreduce.Int32 {
					most = 16
				}
				encoded := encodeRandom(n, 0, most, e)
				packed := pack(ours, encoded, e)
				if !bytes.Equal(packed, pack(reference, encoded, e)) {
					t.Fatal("the packed bytes differ from the reference")
				}

				for name, k := range map[string]allreduce.Kernels{"ours": ours, "reference": reference} {
					got := make([]byte, len(encoded))
					if !k.Unpack(got, packed, e) || !bytes.Equal(got, encoded) {
						t.Errorf("%s does not unpack them", name)
					}
					if n > 0 && k.Unpack(got, packed[:len(packed)-1], e) {
						t.Errorf("%s accepts a missing byte", name)
					}
					if k.Unpack(got, slices.Grow(append(packed, 0), allreduce.PackSlack), e) {
						t.Errorf("%s accepts an extra byte", name)
					}
				}
			})
		}
	}
}

func TestPackedGroupsHaveTheirWidth(t *testing.T) {
	const n = 1 << 12
	for _, width := range []int{0, 1, 9, 22, 32} {
		packed := pack(FixedKernels().WithDefaults(), encodeRandom(n, width, width, allreduce.Int32), allreduce.Int32)
		if want := n / 32 * (1 + 4*width); len(packed) != want {
			t.Errorf("integers of %d bits take %d bytes, want %d", width, len(packed), want)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	ours := FixedKernels().WithDefaults()
	reference := allreduce.Kernels{}.WithDefaults()
	for i, e := range packedEncodings {
		f.Add(pack(ours, encodeRandom(FixedBlock, 0, 12, e), e), uint8(i), uint16(FixedBlock))
	}
	f.Fuzz(func(t *testing.T, packed []byte, encoding uint8, n uint16) {
		e := packedEncodings[int(encoding)%len(packedEncodings)]
		if e != allreduce.Int32 {
			n -= n % FixedBlock
		}
		packed = slices.Grow(slices.Clone(packed), allreduce.PackSlack)
		got := make([]byte, e.Bytes(int(n)))
		want := make([]byte, len(got))

		isValid := reference.Unpack(want, packed, e)
		if ours.Unpack(got, packed, e) != isValid {
			t.Fatalf("the reference accepts it: %t", isValid)
		}
		if isValid && !bytes.Equal(got, want) {
			t.Error("the integers differ from the reference")
		}
	})
}

// BenchmarkPackedHop is the work of a member on a chunk of partial sums, without checksums.
func BenchmarkPackedHop(b *testing.B) {
	const n = 1 << 16
	k := FixedKernels().WithDefaults()
	for e, width := range map[allreduce.Encoding]int{allreduce.Int32: 22, allreduce.Int16: 8} {
		b.Run(fmt.Sprint(width, " bits"), func(b *testing.B) {
			encoded := encodeRandom(n, width-3, width+3, e)
			in := pack(k, encoded, e)
			out := make([]byte, allreduce.PackBufferSize(len(encoded)))
			own := make([]int32, n)
			q := make([]int32, n)
			if e == allreduce.Int32 {
				q = unsafe.Slice(cPointer[int32](encoded), n)
			}
			for b.Loop() {
				k.Unpack(encoded, in, e)
				if e != allreduce.Int32 {
					k.Decode(q, encoded, e)
				}
				k.Add(q, own)
				if e != allreduce.Int32 {
					k.Encode(encoded, q, e)
				}
				k.Pack(out, encoded, e)
			}
			b.ReportMetric(float64(b.N)*n/b.Elapsed().Seconds()/1e9, "Gelements/s")
		})
	}
}
