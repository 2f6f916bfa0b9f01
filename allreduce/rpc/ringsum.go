package rpc

import (
	"slices"
	"time"

	"mp/allreduce"
)

// chunkSize returns the number of elements per message in a sum of n elements. There are enough
// chunks to overlap sending, adding and receiving, but few enough to keep the per-message overhead
// low.
func (g *group) chunkSize(n int) int {
	bytes := g.chunkBytes
	if bytes == 0 {
		bytes = min(max(4*n/len(g.plan.Starts)/4, minChunkBytes), slotSize)
	}
	return max(bytes/4/allreduce.Block, 1) * allreduce.Block
}

const minChunkBytes = 32 << 10

// ringAllReduce sums n elements with a reduce-scatter and an all-gather, following allreduce.Plan.
func (ds *dataStream) ringAllReduce(n int, s allreduce.Stream) error {
	g := ds.group
	o := ds.newOperation(opSum, 4*n)
	r := ringSum{operation: o, Plan: g.plan, Stream: s, loaded: make([]int32, strideLen), decoded: make([]int32, strideLen)}
	r.Length = n
	r.ChunkSize = g.chunkSize(n)
	err := r.run()
	if r.Rounds() < r.MaxMachineSize() { // too few rounds for every rank to report its lead time
		clear(o.lead)
	}
	return o.finish(err)
}

// ringSum holds the state of one ringAllReduce.
type ringSum struct {
	*operation
	allreduce.Plan
	allreduce.Stream

	loaded, decoded []int32 // scratch space for a stride of narrow integers
}

// strideLen is the number of elements processed at a time, small enough to stay in the L1 cache.
const strideLen = 16 * allreduce.Block

// run executes the plan tick by tick, until this member has stored all sums.
func (r *ringSum) run() error {
	if err := r.startRound(0); err != nil {
		return err
	}
	if r.OwnSegment() < 0 { // No segment starts here, so send an empty frame from which the neighbour measures its lead time.
		if err := r.send(header{}, sendBuffer{}); err != nil {
			return err
		}
	}
	for tick := range r.Ticks() {
		// Send the next tick's first chunk before receiving this tick's, to hide the latency.
		if err := r.startRound(tick + 1); err != nil {
			return err
		}
		if tick == 0 && r.RecvSegment(0) < 0 {
			f, err := r.recv(header{})
			if err != nil {
				return err
			}
			f.free()
		}
		first, last := r.RoundsInFlight(tick)
		for round := last; round >= first; round-- {
			if err := r.runStep(round, tick-r.StartTick(round)); err != nil {
				return err
			}
		}
		if err := r.sendCredits(); err != nil {
			return err
		}
	}
	return nil
}

// startRound sends this member's segment of the round that starts in the given tick, if there is
// one.
func (r *ringSum) startRound(tick int) error {
	round := r.RoundStartingAt(tick)
	segment := r.OwnSegment()
	if round < 0 || segment < 0 {
		return nil
	}
	lo, hi := r.Bounds(round, segment)
	e := r.encodingIn(0)
	p, err := r.stream.allocBuffer(e.Bytes(hi - lo))
	if err != nil {
		return err
	}
	h := header{offset: uint64(4 * lo)}
	for b := range slices.Chunk(p.data, e.Bytes(strideLen)) {
		if err := r.encodeSum(b, e, lo, nil); err != nil {
			return err
		}
		lo += strideLen
		h.crc = p.checksum(r.stream.group, h.crc, b)
	}
	return r.sendChunk(h, p, e)
}

// runStep receives a step's segment, if any. It adds the local values during the reduce-scatter,
// stores complete sums, and forwards the segment as the plan requires.
func (r *ringSum) runStep(round, step int) error {
	segment := r.RecvSegment(step)
	if segment < 0 {
		return nil
	}
	lo, hi := r.Bounds(round, segment)
	g := r.stream.group
	from := r.stream
	want := header{step: uint32(step), offset: uint64(4 * lo), length: uint32(r.encodingIn(step).Bytes(hi - lo)), packed: true}
	if r.RecvsFromLast(step) {
		from = g.shortcut
		want.step = uint32(r.Size - 1)
	}
	f, err := r.recvOn(from, want)
	if err != nil {
		return err
	}
	reporter := r.LeadReporter(round, segment)
	if reporter != r.Rank && r.IsAllGather(step+1) {
		r.lead[reporter] = time.Duration(f.lead)
	}
	h := header{step: uint32(step) + 1, offset: uint64(4 * lo), lead: f.lead}
	if reporter == r.Rank {
		h.lead = int64(r.lead[reporter])
	}
	forward := r.SendsToRight(step)
	var p sendBuffer
	if forward {
		if p, err = r.stream.allocBuffer(r.encodingIn(step + 1).Bytes(hi - lo)); err != nil {
			f.free()
			return err
		}
	}
	if r.IsAllGather(step) {
		h.crc, err = r.gatherChunk(hop{from: from, frame: f, out: p, lo: lo})
	} else {
		h.crc, err = r.reduceChunk(hop{from: from, frame: f, out: p, lo: lo}, step)
	}
	if err == nil && r.SendsToFirst(step) {
		err = r.sendShortcut(h, p.data)
	}
	if err != nil || !forward {
		return err
	}
	return r.sendChunk(h, p, r.encodingIn(step+1))
}

// hop is a received chunk, and the buffer in which it is forwarded.
type hop struct {
	from  *dataStream
	frame *inFrame
	out   sendBuffer // empty if the chunk is not forwarded
	lo    int        // first element
}

// gatherChunk stores a chunk of complete sums, and copies it to h.out. It returns the checksum of h.out.
func (r *ringSum) gatherChunk(h hop) (crc uint32, err error) {
	keepsTransport := h.frame.shared == (h.out.body == nil)
	if keepsTransport {
		crc = h.frame.crc
	}
	err = h.from.consumeFrame(h.frame, r.Encoding, func(b []byte, at int) error {
		r.Store(r.decode(b, r.Encoding), h.lo+r.Encoding.Len(at))
		if len(h.out.data) == 0 {
			return nil
		}
		copy(h.out.data[at:], b)
		if !keepsTransport {
			crc = h.out.checksum(r.stream.group, crc, b)
		}
		return nil
	})
	return crc, err
}

// reduceChunk writes the sum of a chunk and this member's values to h.out, and stores it if it is complete. It returns
// the checksum of h.out.
func (r *ringSum) reduceChunk(h hop, step int) (crc uint32, err error) {
	in := r.encodingIn(step)
	out := r.encodingIn(step + 1)
	err = h.from.consumeFrame(h.frame, in, func(b []byte, at int) error {
		offset := in.Len(at)
		received := r.decode(b, in)
		sum := h.out.data[out.Bytes(offset):][:out.Bytes(len(received))]
		if err := r.encodeSum(sum, out, h.lo+offset, received); err != nil {
			return err
		}
		if r.IsAllGather(step + 1) { // Decoding gives this member the rounding that the others get.
			r.Store(r.decode(sum, out), h.lo+offset)
		}
		crc = h.out.checksum(r.stream.group, crc, sum)
		return nil
	})
	return crc, err
}

// encodingIn returns the encoding of the chunks that are received in a step.
func (r *ringSum) encodingIn(step int) allreduce.Encoding {
	if r.IsAllGather(step) {
		return r.Encoding
	}
	return r.Encoding.Partial()
}

// encodeSum fills encoded, at most a stride, with this member's values from element lo on, plus received unless that is nil.
func (r *ringSum) encodeSum(encoded []byte, e allreduce.Encoding, lo int, received []int32) error {
	kernels := &r.stream.group.Kernels
	sum := r.loaded[:e.Len(len(encoded))]
	if e == allreduce.Int32 {
		sum = asInt32s(encoded)
	}
	if err := r.Load(sum, lo); err != nil {
		return err
	}
	if received != nil {
		kernels.Add(sum, received)
	}
	if e != allreduce.Int32 {
		kernels.Encode(encoded, sum, e)
	}
	return nil
}

// decode returns the integers of at most a stride. They are valid until the next call.
func (r *ringSum) decode(encoded []byte, e allreduce.Encoding) []int32 {
	if e == allreduce.Int32 {
		return asInt32s(encoded)
	}
	q := r.decoded[:e.Len(len(encoded))]
	r.stream.group.Kernels.Decode(q, encoded, e)
	return q
}

// sendShortcut sends a copy of a complete sum to the first member of this machine.
func (r *ringSum) sendShortcut(h header, sum []byte) error {
	g := r.stream.group
	p, err := g.shortcut.allocBuffer(len(sum))
	if err != nil {
		return err
	}
	copy(p.data, sum)
	h.crc = 0
	for b := range slices.Chunk(p.data, r.Encoding.Bytes(strideLen)) { // The receiver samples each stride.
		h.crc = p.checksum(g, h.crc, b)
	}
	return r.sendOn(g.shortcut, h, p)
}
