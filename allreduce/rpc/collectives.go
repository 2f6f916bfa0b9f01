package rpc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/mem"

	"mp/allreduce"
)

// A chunk is the data of one frame. In a ring sum, the vector is split into rounds, each round into segments of one
// chunk each, and a tick advances every round in flight by one step, a hop on the ring; see allreduce.Plan. A
// member's lead time is how much earlier its left neighbour entered the collective.

// operation is one collective on a dataStream. Both ends know the order of its frames.
type operation struct {
	stream *dataStream
	op     byte
	seq    uint64
	total  int // size of the vector in bytes

	start    time.Time
	lead     []time.Duration // lead times by rank; see allreduce.Lateness
	maxDelay time.Duration   // maximum delay of a frame; see delayTracker
	received int             // number of frames
}

func (ds *dataStream) newOperation(op byte, total int) *operation {
	ds.seq++
	return &operation{stream: ds, op: op, seq: ds.seq, total: total, start: time.Now(), lead: make([]time.Duration, ds.group.Size())}
}

// finish completes the operation. If err is not nil, it breaks the group and returns the group's
// error. Otherwise it releases the senders' shared memory and records the timings.
func (o *operation) finish(err error) error {
	g := o.stream.group
	if err == nil {
		err = o.sendCredits()
	}
	if err != nil {
		g.fail(err)
		return g.waitErr()
	}
	g.delay.add(o.maxDelay)
	g.mu.Lock()
	defer g.mu.Unlock()
	for r, d := range allreduce.Lateness(o.lead) {
		g.skew[r] += d
	}
	return nil
}

// sendCredits tells the senders of the operation's streams which of their shared-memory buffers can
// be reused.
func (o *operation) sendCredits() error {
	if err := o.stream.sendCredits(); err != nil {
		return err
	}
	if o.op != opSum { // The shortcut belongs to the sum, which may run concurrently with a Max.
		return nil
	}
	return o.stream.group.shortcut.sendCredits()
}

// send sends a chunk to the right neighbour.
func (o *operation) send(h header, p sendBuffer) error { return o.sendOn(o.stream, h, p) }

func (o *operation) sendOn(ds *dataStream, h header, p sendBuffer) error {
	h.op = o.op
	h.seq = o.seq
	if o.op != opExchange {
		h.total = uint64(o.total)
	}
	return ds.send(h, p)
}

// recv receives the next frame from the left neighbour and checks its header against want.
func (o *operation) recv(want header) (*inFrame, error) {
	return o.recvOn(o.stream, want)
}

// recvOn is recv on the given stream. On the operation's own stream it also measures the lead time
// and the network delay.
func (o *operation) recvOn(ds *dataStream, want header) (*inFrame, error) {
	frame, err := ds.recvFrame()
	if err != nil {
		return nil, err
	}
	if ds == o.stream {
		g := ds.group
		if o.received == 0 {
			o.lead[g.Rank()] = o.start.Sub(frame.at)
		}
		o.received++
		o.maxDelay = max(o.maxDelay, g.delay.observe(frame.at.Sub(g.created)-time.Duration(frame.sent), frame.at))
	}
	if err := o.checkHeader(ds, &frame.header, want); err != nil {
		if !frame.shared && !frame.hasValidChecksum() { // the header was corrupted in transit
			err = ds.checksumError()
		}
		frame.free()
		return nil, err
	}
	return frame.inFrame, nil
}

// checkHeader returns an error unless got is the expected header. want.packed only allows a packed body.
func (o *operation) checkHeader(ds *dataStream, got *header, want header) error {
	want.op = o.op
	want.seq = o.seq
	want.total = uint64(o.total)
	if o.op == opExchange { // each sender chooses its own length
		want.total = got.total
		want.length = got.length
		if got.total > allreduce.MaxMessageBytes || uint64(got.length) != got.total {
			return ds.protocolError("message of %d bytes (limit %d) in a frame of %d", got.total, allreduce.MaxMessageBytes, got.length)
		}
	}
	want.kind = got.kind
	want.crc = got.crc
	want.lead = got.lead
	want.shared = got.shared
	want.packed = want.packed && ds.receivesPacked && got.packed
	want.slot = got.slot
	want.sent = got.sent

	shmBytes := uint64(len(ds.peerShm))
	exceedsShm := got.slot > shmBytes || uint64(got.length) > shmBytes-got.slot
	switch {
	case got.kind != frameData || got.op != want.op || got.seq != want.seq:
		return ds.protocolError("frame %q of operation %d %q, expected operation %d %q", got.kind, got.seq, got.op, want.seq, want.op)
	case got.total != want.total:
		return fmt.Errorf("rank %d has %d bytes, rank %d has %d: %w", ds.from.rank, got.total, ds.group.Rank(), want.total, allreduce.ErrLength)
	case *got != want:
		return ds.protocolError("chunk of %d bytes at %d in step %d, expected %d at %d in step %d",
			got.length, got.offset, got.step, want.length, want.offset, want.step)
	case got.shared && exceedsShm:
		return ds.protocolError("chunk of %d bytes at %d exceeds %d bytes of shared memory", got.length, got.slot, len(ds.peerShm))
	}
	return nil
}

func (g *group) Sum(ctx context.Context, data []int32) error {
	return allreduce.SumEncoded(ctx, g, data, allreduce.Int32)
}

// SumStream implements allreduce.Streamer. It circulates a short vector whole, and uses
// ringAllReduce otherwise.
func (g *group) SumStream(ctx context.Context, n int, s allreduce.Stream) error {
	end, err := g.beginOp(ctx)
	if err != nil {
		return err
	}
	defer end()
	if g.Size() == 1 {
		return g.sumSingleMember(n, s)
	}
	if 4*n*(g.Size()-1) > smallSumBytes || g.chunkBytes != 0 {
		return g.sum.ringAllReduce(n, s)
	}
	data := make([]int32, n)
	if err := s.Load(data, 0); err != nil {
		g.fail(err)
		return g.waitErr()
	}
	err = g.sum.circulate(opSum, asBytes(data), func(_ int, received []byte) {
		g.Kernels.Add(data, asInt32s(received))
	})
	if err == nil {
		g.Kernels.Round(data, s.Encoding)
		s.Store(data, 0)
	}
	return err
}

// sumSingleMember copies the vector from Load to Store through a small buffer, from its end, to
// avoid a full-size allocation.
func (g *group) sumSingleMember(n int, s allreduce.Stream) error {
	const chunk = 256 * allreduce.Block
	buffer := make([]int32, min(n, chunk))
	for hi := n; hi > 0; {
		lo := (hi - 1) / chunk * chunk
		if err := s.Load(buffer[:hi-lo], lo); err != nil {
			g.fail(err)
			return g.waitErr()
		}
		g.Kernels.Round(buffer[:hi-lo], s.Encoding)
		s.Store(buffer[:hi-lo], lo)
		hi = lo
	}
	return nil
}

func (g *group) Max(ctx context.Context, data []byte) error {
	end, err := g.beginOp(ctx)
	if err != nil {
		return err
	}
	defer end()
	if g.Size() == 1 {
		return nil
	}
	for lo := 0; lo == 0 || lo < len(data); lo += maxCirculateBytes {
		batch := data[lo:min(lo+maxCirculateBytes, len(data))]
		if err := g.max.circulate(opMax, batch, func(offset int, received []byte) {
			own := batch[offset:][:len(received)]
			for i, x := range own {
				received[i] = max(x, received[i])
			}
			copy(own, received)
		}); err != nil {
			return err
		}
	}
	return nil
}

func (g *group) Exchange(ctx context.Context, message []byte) ([][]byte, error) {
	if len(message) > allreduce.MaxMessageBytes {
		return nil, fmt.Errorf("exchange %d bytes, at most %d: %w", len(message), allreduce.MaxMessageBytes, allreduce.ErrTooLong)
	}
	end, err := g.beginOp(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	all := make([][]byte, g.Size())
	all[g.Rank()] = append([]byte{}, message...)
	if g.Size() == 1 {
		return all, nil
	}
	from := g.Rank()
	err = g.sum.circulate(opExchange, message, func(_ int, received []byte) {
		from = (from + g.Size() - 1) % g.Size()
		all[from] = received
	})
	return all, err
}

// smallSumBytes bounds the total traffic per member up to which circulating the entire vector is
// faster than reduce-scatter and all-gather, which take twice as many steps.
const smallSumBytes = 32 << 10

// Sizes in bytes of the chunks of circulate, and of the largest vector that Max passes to it.
const (
	circulateChunkBytes = 64 << 10
	maxCirculateBytes   = circulateChunkBytes * allreduce.MaxInFlight
)

// circulate runs a collective on a short vector in Size-1 steps. Each member sends its own data,
// then forwards what it receives. merge is called for each received chunk with its byte offset, and
// may modify the chunk before it is forwarded.
func (ds *dataStream) circulate(op byte, data []byte, merge func(offset int, received []byte)) error {
	o := ds.newOperation(op, len(data))
	return o.finish(o.circulate(data, merge))
}

// circulate is the body of dataStream.circulate. It also collects all members' lead times.
func (o *operation) circulate(data []byte, merge func(offset int, received []byte)) error {
	g := o.stream.group
	size := circulateChunkBytes
	if g.chunkBytes != 0 && o.op != opExchange {
		size = max(g.chunkBytes, (len(data)+allreduce.MaxInFlight-1)/allreduce.MaxInFlight)
	}
	n := g.Size()
	rank := g.Rank()
	for lo := 0; lo == 0 || lo < len(data); lo += size {
		h := header{offset: uint64(lo), total: uint64(len(data))}
		if err := o.sendCopy(h, data[lo:min(lo+size, len(data))]); err != nil {
			return err
		}
	}
	for step := range n - 1 {
		for lo := 0; lo == 0 || lo < len(data); lo += size {
			f, err := o.recv(header{step: uint32(step), offset: uint64(lo), length: uint32(min(size, len(data)-lo))})
			if err != nil {
				return err
			}
			if step > 0 {
				o.lead[(rank+n-step)%n] = time.Duration(f.lead)
			}
			received := f.copyBody()
			total := f.total
			if g.checksum(0, received) != f.crc {
				err = o.stream.checksumError()
			}
			f.free()
			if err != nil {
				return err
			}
			merge(lo, received)
			if step < n-2 {
				h := header{step: uint32(step) + 1, offset: uint64(lo), total: total, lead: int64(o.lead[(rank+n-step)%n])}
				if err := o.sendCopy(h, received); err != nil {
					return err
				}
			}
			if o.op == opExchange {
				break // an Exchange message is always a single frame
			}
		}
	}
	// The right neighbour's lead time is never received. Derive it: all lead times sum to zero.
	missing := (rank + 1) % n
	o.lead[missing] = 0
	for r, d := range o.lead {
		if r != missing {
			o.lead[missing] -= d
		}
	}
	return nil
}

// sendCopy sends a copy of data inline.
func (o *operation) sendCopy(h header, data []byte) error {
	h.crc = o.stream.group.checksum(0, data)
	p := sendBuffer{data: data}
	if len(data) > 0 {
		p.body = mem.SliceBuffer(slices.Clone(data))
	}
	return o.send(h, p)
}
