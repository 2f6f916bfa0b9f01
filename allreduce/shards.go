package allreduce

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
)

// ErrNotFinite is wrapped by SumShards when a shard contains NaN or Inf, or the sum overflows
// float32. The group remains usable.
var ErrNotFinite = errors.New("a value is NaN or infinite")

// NotFiniteError locates the first non-finite value. All members return the same one. It wraps
// ErrNotFinite.
type NotFiniteError struct {
	Rank    int // owner of the shard; -1 if all inputs are finite and the sum overflows
	Shard   int // from Terms.Shards
	Element int // index in the vector
}

func (e *NotFiniteError) Error() string {
	if e.Rank < 0 {
		return fmt.Sprintf("element %d of the sum over shards exceeds float32", e.Element)
	}
	return fmt.Sprintf("rank %d's shard %d contains NaN or infinity (element %d)", e.Rank, e.Shard, e.Element)
}

func (e *NotFiniteError) Unwrap() error { return ErrNotFinite }

// Block is the number of consecutive elements that share an exponent. Data that must be summed
// exactly should start on a block boundary and not share a block with large values. Integers are
// summed exactly if all magnitudes in their block are below 2^(Bits-Step+1) of the Format and their sum is
// at most 2^24.
const Block = 256

// MaxShards is the maximum value of Terms.Total.
const MaxShards = 1<<16 - 1

// Terms is one member's input to SumShards.
type Terms struct {
	// Total is the number of shards in the step, over all members. It must be the same on every
	// member and at most MaxShards.
	Total int
	// Narrowing must be the same on every member.
	Narrowing Narrowing
	// Shards lists the indices of this member's shards, which select their offsets. It may be empty.
	Shards []int
	// Vectors holds one vector per shard, each as long as the output. They are not modified.
	Vectors [][]float32
	// Source, if not nil, replaces Vectors: it computes the exponents and quantized sums of vectors
	// that are stored elsewhere, such as in device memory.
	Source Source
	// Accumulator, if not nil, holds more shards of this member than those in Shards.
	Accumulator Accumulator
	// Ready blocks until the elements from lo to the end are final in all vectors. Successive calls
	// have decreasing lo, down to 0. It runs on a separate goroutine that exits before SumShards
	// returns. If nil, all elements are final.
	Ready func(ctx context.Context, lo int) error
	// OnSummed, if not nil, is called when a range of the output is complete, while the rest is still
	// being summed. It runs on one goroutine and reports each element once, roughly from the end to
	// the start. The sum may still fail afterwards.
	OnSummed func(lo, hi int)
	// Bucket is the maximum number of elements whose exponents are reduced in one collective. It
	// must be a multiple of Block and the same on every member. Zero selects 1 MB, or Size/8 MB for
	// 16 or more members, after a few smaller buckets.
	Bucket int
	// Kernels holds the inner loops. Nil functions select the Go reference implementations.
	Kernels Kernels
}

// defaultBucket is the bucket size in elements for up to 15 members. At 1 MB, a bucket stays in
// cache between the exponent pass and the sum.
const defaultBucket = 1 << 18

// SumShards sets out to the sum of the shard vectors of all members, which must all have the same
// length. The result is bit-identical on every member and depends only on the shards, not on their
// assignment, their order or the number of members. Each block shares the exponent of its largest
// magnitude in any shard, and each shard is quantized separately to signed integers of
// the Format, whose sum is exact. The error is at most half a quantization unit per shard,
// or one with offsets, plus the final rounding to float32.
//
// The vector is processed from its end to its start, and the Max of one bucket overlaps the Sum of
// earlier ones. out must not overlap any input, except that in a group of one it may be one of t.Vectors.
//
// After a NotFiniteError, which all members return, out is undefined but the group remains usable.
// It also remains usable if t is invalid. Any other error, including one from t.Ready, breaks the
// group.
func SumShards(ctx context.Context, g Group, t Terms, out []float32) error {
	if err := t.validate(len(out)); err != nil {
		return err
	}
	s := shardSum{Terms: t, group: g, out: out, format: NewFormat(t.Total).Narrow(t.Total, t.Narrowing),
		exponents: make([]byte, numBlocks(len(out))), readyFrom: len(out)}
	s.Kernels = t.Kernels.WithDefaults()
	if s.Source == nil {
		s.Source = hostSource{Terms: &s.Terms, format: s.format}
	}
	bucketScale := max(1, g.Size()/8) // A bucket's Max takes one sequential message per member, so larger groups use larger buckets.
	s.firstBucket = s.Bucket
	if s.Bucket == 0 {
		s.Bucket = defaultBucket * bucketScale
		s.firstBucket = firstBucket * bucketScale
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The channel has capacity for all buckets. A member that waits for part of the sum must keep
	// reducing exponents, because its peers may need them to produce that part.
	ready := make(chan int, s.numBuckets())
	exponentsDone := make(chan error, 1)
	go func() {
		defer close(ready)
		exponentsDone <- s.reduceExponents(ctx, ready)
	}()
	err := s.reduceValues(ctx, ready)
	if err != nil {
		cancel() // unblocks Ready
	}
	for range ready { // wait for reduceExponents to return
	}
	exponentErr := <-exponentsDone
	// An error of the exponent loop is the root cause, unless it only reacted to the failed sum.
	isRootCause := exponentErr != nil && !errors.Is(exponentErr, context.Canceled) && !errors.Is(exponentErr, ErrBroken)
	if err == nil || errors.Is(err, errNoExponents) || isRootCause {
		err = exponentErr
	}
	if err != nil {
		g.Close()
		return err
	}
	return s.checkFinite(ctx)
}

// quantizeStride is the number of elements that are quantized for all shards before moving on.
const quantizeStride = 16 * Block

// validate checks t against the length of the result.
func (t Terms) validate(length int) error {
	suitsSource := len(t.Vectors) == 0 && len(t.Shards) <= t.Total
	hasVectorPerShard := len(t.Vectors) == len(t.Shards) && len(t.Shards) <= t.Total
	switch {
	case t.Total < 1 || t.Total > MaxShards:
		return fmt.Errorf("sum %d shards: want 1 to %d", t.Total, MaxShards)
	case t.Source != nil && !suitsSource:
		return fmt.Errorf("sum %d shards from a source with %d vectors in a step of %d shards: want no vectors and no extra shards",
			len(t.Shards), len(t.Vectors), t.Total)
	case t.Source == nil && !hasVectorPerShard:
		return fmt.Errorf("sum %d vectors with %d shard indices in a step of %d shards", len(t.Vectors), len(t.Shards), t.Total)
	case t.Bucket < 0 || t.Bucket%Block != 0:
		return fmt.Errorf("sum in buckets of %d elements: want a multiple of %d", t.Bucket, Block)
	}
	for i, v := range t.Vectors {
		if len(v) != length {
			return fmt.Errorf("shard %d has %d elements, the output has %d: %w", t.Shards[i], len(v), length, ErrLength)
		}
	}
	return nil
}

// numBlocks returns the number of blocks that cover n elements.
func numBlocks(n int) int { return (n + Block - 1) / Block }

// shardSum holds the state of one SumShards call.
type shardSum struct {
	Terms
	group        Group
	out          []float32
	firstBucket  int // size of the first bucket in elements, at most Bucket
	format       Format
	exponents    []byte // one per block of out
	readyFrom    int    // reduceValues has seen the global exponents from this element on
	hasNonFinite bool   // some block contains NaN or Inf
}

// bucketStart returns the first element of the bucket that ends at hi. The first buckets are small,
// so that the sum starts early. A bucket has one format.
func (s *shardSum) bucketStart(hi int) int {
	n := s.Bucket
	for n > s.firstBucket && n > 2*(len(s.out)-hi) {
		n /= 2
	}
	n = n / Block * Block
	lo := max(0, (hi-1)/Block*Block-n+Block)
	return s.format.split(lo, hi)[0].lo
}

// numBuckets returns the number of buckets that cover the output.
func (s *shardSum) numBuckets() int {
	n := 0
	for hi := len(s.out); hi > 0; hi = s.bucketStart(hi) {
		n++
	}
	return n
}

// firstBucket is the default size of the first bucket in elements, for up to 15 members.
const firstBucket = 1 << 16

// reduceExponents computes the global exponents of each bucket, last bucket first, and, once Source
// has them, sends the bucket's start to ready.
func (s *shardSum) reduceExponents(ctx context.Context, ready chan<- int) error {
	for hi := len(s.out); hi > 0; {
		lo := s.bucketStart(hi)
		if s.Ready != nil {
			if err := s.Ready(ctx, lo); err != nil {
				return fmt.Errorf("wait for elements %d to %d: %w", lo, hi, err)
			}
		}
		e := s.exponents[lo/Block : numBlocks(hi)]
		if err := s.Source.Exponents(e, lo, hi); err != nil {
			return fmt.Errorf("exponents of elements %d to %d: %w", lo, hi, err)
		}
		if err := s.group.Max(ctx, e); err != nil {
			return err
		}
		s.format.At(lo).RoundUp(e)
		if !slices.Contains(e, nonFiniteExponent) {
			if err := s.Source.SetExponents(e, lo, hi, s.format.At(lo).Bits); err != nil {
				return fmt.Errorf("quantize elements %d to %d: %w", lo, hi, err)
			}
		}
		ready <- lo // never blocks
		hi = lo
	}
	return nil
}

// errNoExponents is returned by reduceValues if reduceExponents has failed.
var errNoExponents = errors.New("no exponents")

// reduceValues sums the quantized vectors as their exponents become ready. It uses one streaming
// collective per format if the group supports that, and otherwise one collective per bucket.
func (s *shardSum) reduceValues(ctx context.Context, ready <-chan int) error {
	wait := func(lo int) error {
		for s.readyFrom > lo {
			next, ok := <-ready
			if !ok {
				return errNoExponents
			}
			s.readyFrom = next
		}
		return nil
	}
	if g, ok := s.group.(Streamer); ok {
		for _, part := range s.format.split(0, len(s.out)) {
			if err := g.SumStream(ctx, part.hi-part.lo, s.newStream(part, wait)); err != nil {
				return err
			}
		}
		return nil
	}
	buf := make([]int32, min(s.Bucket, len(s.out)))
	for hi := len(s.out); hi > 0; hi = s.readyFrom {
		if wait(hi-1) != nil {
			return nil // reduceExponents returns the cause
		}
		q := buf[:hi-s.readyFrom]
		if err := s.load(q, s.readyFrom); err != nil {
			return err
		}
		if err := s.group.Sum(ctx, q); err != nil {
			return err
		}
		s.Kernels.Round(q, s.format.split(s.readyFrom, hi)[0].encoding)
		s.store(q, s.readyFrom)
	}
	return nil
}

// newStream returns the callbacks for a part of the vector. wait blocks until the exponents from lo on are known.
func (s *shardSum) newStream(part span, wait func(lo int) error) Stream {
	return Stream{
		Encoding: part.encoding,
		Load: func(q []int32, offset int) error {
			if err := wait(part.lo + offset); err != nil {
				return err
			}
			return s.load(q, part.lo+offset)
		},
		Store: func(q []int32, offset int) { s.store(q, part.lo+offset) },
	}
}

// load sets q to the sum of this member's quantized shards, starting at element lo. If the range has
// NaN or Inf on any member, it zeroes q and sets hasNonFinite instead.
func (s *shardSum) load(q []int32, lo int) error {
	if len(q) == 0 {
		return nil
	}
	e := s.exponents[lo/Block:][:numBlocks(len(q))]
	if slices.Contains(e, nonFiniteExponent) {
		s.hasNonFinite = true
		clear(q)
		return nil
	}
	if err := s.Source.Quantize(q, e, lo, s.format.At(lo).Bits); err != nil {
		return fmt.Errorf("quantize elements %d to %d: %w", lo, lo+len(q), err)
	}
	return nil
}

// store dequantizes the sums in q into the output, starting at element lo, and calls OnSummed.
func (s *shardSum) store(q []int32, lo int) {
	if s.hasNonFinite { // The output may be an input, in which checkFinite has to find the value.
		return
	}
	s.Kernels.Dequantize(s.out[lo:][:len(q)], q, s.exponents[lo/Block:][:numBlocks(len(q))], s.format.At(lo).Bits)
	if s.OnSummed != nil && len(q) > 0 {
		s.OnSummed(lo, lo+len(q))
	}
}

// checkFinite returns a NotFiniteError if an input or the sum is non-finite. The members exchange
// the locations of their first non-finite values, so that all return the same error. Any other error
// breaks the group.
func (s *shardSum) checkFinite(ctx context.Context) error {
	if !s.hasNonFinite {
		return s.checkOverflow()
	}
	found, err := s.findNonFinite()
	if err != nil {
		s.group.Close()
		return fmt.Errorf("locate the non-finite value: %w", err)
	}
	all, err := s.group.Exchange(ctx, found.encode())
	if err != nil {
		return err
	}
	first := valuePosition{element: math.MaxUint64}
	rank := 0
	for r, m := range all {
		p, ok := decodePosition(m)
		if !ok {
			s.group.Close()
			cause := errors.New("the report of a non-finite value has the wrong length")
			return fmt.Errorf("%w: %w", ErrBroken, &PeerError{Rank: r, Kind: KindProtocol, Err: cause})
		}
		if p.before(first) {
			first = p
			rank = r
		}
	}
	if first.element == math.MaxUint64 { // all inputs are finite, so the sum overflowed
		return &NotFiniteError{Rank: -1}
	}
	return &NotFiniteError{Rank: rank, Shard: int(first.shard), Element: int(first.element)}
}

// findNonFinite returns the position of this member's first non-finite value.
func (s *shardSum) findNonFinite() (valuePosition, error) {
	found := valuePosition{element: math.MaxUint64}
	if s.Accumulator != nil {
		element, shard, err := s.Accumulator.FindNonFinite()
		if err != nil {
			return found, err
		}
		if element >= 0 {
			found = valuePosition{element: uint64(element), shard: uint64(shard)}
		}
	}
	for i, shard := range s.Shards {
		v, err := s.Source.Vector(i)
		if err != nil {
			return found, err
		}
		for j, x := range v {
			pos := valuePosition{element: uint64(j), shard: uint64(shard)}
			if !pos.before(found) {
				break
			}
			if math.Float32bits(x)>>23&nonFiniteExponent == nonFiniteExponent {
				found = pos
			}
		}
	}
	return found, nil
}

// checkOverflow looks for infinite sums in the blocks whose exponent is large enough to overflow.
func (s *shardSum) checkOverflow() error {
	for b, e := range s.exponents {
		if int(e)+bits.Len(uint(s.Total)) < nonFiniteExponent {
			continue
		}
		lo := b * Block
		for i, x := range s.out[lo:min(lo+Block, len(s.out))] {
			if math.IsInf(float64(x), 0) {
				return &NotFiniteError{Rank: -1, Element: lo + i}
			}
		}
	}
	return nil
}

// valuePosition locates a non-finite value. An element of math.MaxUint64 means that there is none.
type valuePosition struct{ element, shard uint64 }

func (p valuePosition) before(o valuePosition) bool {
	if p.element != o.element {
		return p.element < o.element
	}
	return p.shard < o.shard
}

func (p valuePosition) encode() []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, p.element), p.shard)
}

func decodePosition(b []byte) (valuePosition, bool) {
	if len(b) != 16 {
		return valuePosition{}, false
	}
	return valuePosition{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])}, true
}
