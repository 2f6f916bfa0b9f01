package allreduce

// The sum is in fixed point: each block of Block elements is quantized to integers with the given number of magnitude
// bits, scaled by the block's largest exponent.

// Source gives access to one member's shard vectors, in the order of Terms.Shards, wherever they
// are stored. Its results must be bit-identical to the reference Kernels. An error breaks the
// group.
type Source interface {
	// Exponents raises each entry of exponents to the maximum float32 exponent of its block over all vectors, for
	// elements [lo, hi). lo is a multiple of Block.
	Exponents(exponents []byte, lo, hi int) error
	// SetExponents receives the global exponents of elements [lo, hi) before Quantize is called for them,
	// so that a device can start early. No exponent is 255, which marks NaN or Inf. It runs on a different goroutine than
	// Quantize.
	SetExponents(exponents []byte, lo, hi, bits int) error
	// Quantize sets q to the sum of the quantized vectors, starting at element lo. lo is a multiple
	// of Block, and no exponent is 255.
	Quantize(q []int32, exponents []byte, lo, bits int) error
	// Vector returns vector i. It is called only to locate a non-finite value.
	Vector(i int) ([]float32, error)
}

// Accumulator holds several shards in place of their vectors. It is final once Terms.Ready has
// returned. A Terms.Source includes it, so that only FindNonFinite is called.
type Accumulator interface {
	// Exponents raises exponents to those of the blocks from element lo on.
	Exponents(exponents []byte, lo int)
	// AddQuantized adds the quantized shards from element lo on to q.
	AddQuantized(q []int32, exponents []byte, lo int)
	// FindNonFinite returns the first element that is NaN or infinite, or -1, and its shard.
	FindNonFinite() (element, shard int, err error)
}

// hostSource is the Source for Terms.Vectors.
type hostSource struct {
	*Terms
	format Format
}

func (h hostSource) Exponents(exponents []byte, lo, hi int) error {
	for _, v := range h.Vectors {
		h.Kernels.Exponents(exponents, v[lo:hi])
	}
	if h.Accumulator != nil {
		h.Accumulator.Exponents(exponents, lo)
	}
	return nil
}

func (h hostSource) SetExponents([]byte, int, int, int) error { return nil }

// Quantize works in strides, so that q stays in cache while all vectors are added to it.
func (h hostSource) Quantize(q []int32, exponents []byte, lo, bits int) error {
	if len(h.Vectors) == 0 {
		clear(q)
	}
	for offset := 0; offset < len(q); offset += quantizeStride {
		part := q[offset:min(offset+quantizeStride, len(q))]
		e := exponents[offset/Block:][:numBlocks(len(part))]
		for i, v := range h.Vectors {
			h.Kernels.Quantize(part, v[lo+offset:][:len(part)], e, bits, h.format.At(lo).Offset(h.Shards[i]), i > 0)
		}
		if h.Accumulator != nil {
			h.Accumulator.AddQuantized(part, e, lo+offset)
		}
	}
	return nil
}

func (h hostSource) Vector(i int) ([]float32, error) { return h.Vectors[i], nil }
