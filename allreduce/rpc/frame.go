package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// protocolVersion is the version of the frame format.
const protocolVersion = 4

// Frame kinds.
const (
	frameHello     = 'H' // first frame of a stream; the body is a JSON hello
	frameWelcome   = 'W' // response to hello
	frameData      = 'D' // one chunk of a collective
	frameCredit    = 'C' // the receiver has read header.offset chunks from shared memory, so it can be reused
	frameHeartbeat = 'A'
	frameBroken    = 'B' // the sender's group is broken; the body is a JSON closeReason
	frameBye       = 'G' // the sender leaves after completing all its collectives
)

// Collective operations.
const (
	opMax      = 'm'
	opSum      = 's'
	opExchange = 'x'
)

// The third byte of a header, unless the body is inline as it is.
const (
	bodyShared = 1
	bodyPacked = 2
)

// headerSize keeps payloads aligned after gRPC's five-byte message prefix.
const headerSize = 63

// header precedes the body of every frame.
type header struct {
	kind   byte
	op     byte
	shared bool   // the body is in the sender's shared memory, at slot
	packed bool   // the body is packed, and slot repeats crc; length and crc are those of the unpacked body
	crc    uint32 // CRC-32C of the body; on the wire, XORed with the header's
	step   uint32 // number of hops that the chunk has made on the ring
	seq    uint64 // sequence number of the collective on its stream
	total  uint64 // size of the vector in bytes
	offset uint64 // byte offset of this chunk in the vector
	length uint32 // size of the body in bytes
	lead   int64  // how much earlier a member's left neighbour arrived, in nanoseconds; see allreduce.Lateness
	slot   uint64 // byte offset of the body in shared memory
	sent   int64  // send time in nanoseconds on the sender's clock; see delayTracker
}

func (h *header) encode(b *[headerSize]byte) {
	b[0] = h.kind
	b[1] = h.op
	if h.shared {
		b[2] = bodyShared
	}
	if h.packed {
		b[2] = bodyPacked
	}
	le := binary.LittleEndian
	le.PutUint32(b[7:], h.step)
	le.PutUint64(b[11:], h.seq)
	le.PutUint64(b[19:], h.total)
	le.PutUint64(b[27:], h.offset)
	le.PutUint32(b[35:], h.length)
	le.PutUint64(b[39:], uint64(h.lead))
	le.PutUint64(b[47:], h.slot)
	le.PutUint64(b[55:], uint64(h.sent))
	le.PutUint32(b[3:], h.crc^headerChecksum(b))
}

// headerChecksum returns the CRC-32C of an encoded header, excluding the checksum field. It is
// XORed with the body's, so one comparison detects corruption of either.
func headerChecksum(b *[headerSize]byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:3], castagnoli), castagnoli, b[7:])
}

// castagnoli selects the CRC polynomial that has hardware support.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (h *header) decode(b *[headerSize]byte) {
	le := binary.LittleEndian
	*h = header{
		kind: b[0], op: b[1], shared: b[2] == bodyShared, packed: b[2] == bodyPacked,
		crc: le.Uint32(b[3:]) ^ headerChecksum(b), step: le.Uint32(b[7:]), seq: le.Uint64(b[11:]),
		total: le.Uint64(b[19:]), offset: le.Uint64(b[27:]), length: le.Uint32(b[35:]), lead: int64(le.Uint64(b[39:])),
		slot: le.Uint64(b[47:]), sent: int64(le.Uint64(b[55:])),
	}
}

// outFrame is a frame to send. gRPC retains the body until it is written, then calls its Free.
type outFrame struct {
	header
	body mem.Buffer // may be nil
}

// inFrame is a received frame. The receiver must free it.
type inFrame struct {
	header
	data mem.BufferSlice // header and body
}

func (f *inFrame) free() {
	f.data.Free()
	f.data = nil
}

// forEachBuffer calls fn for each contiguous range of the body, in order.
func (f *inFrame) forEachBuffer(fn func([]byte)) {
	skip := headerSize
	for _, b := range f.data {
		d := b.ReadOnlyData()
		if skip >= len(d) {
			skip -= len(d)
			continue
		}
		fn(d[skip:])
		skip = 0
	}
}

// hasValidChecksum verifies the checksum of a frame whose body is inline, not in shared memory.
// Of a packed frame it verifies only the header.
func (f *inFrame) hasValidChecksum() bool {
	if f.packed {
		return uint64(f.crc) == f.slot
	}
	crc := uint32(0)
	f.forEachBuffer(func(b []byte) { crc = crc32.Update(crc, castagnoli, b) })
	return crc == f.crc
}

// copyBody returns a copy of the inline body.
func (f *inFrame) copyBody() []byte {
	out := make([]byte, 0, f.length)
	f.forEachBuffer(func(b []byte) { out = append(out, b...) })
	return out
}

// codec is a gRPC codec that passes frames without copying. It delegates other messages to the
// protobuf codec.
type codec struct{}

// Name returns the content subtype of the ring's streams.
func (codec) Name() string { return "mp-ring" }

func (codec) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(*outFrame)
	if !ok {
		return encoding.GetCodecV2(proto.Name).Marshal(v)
	}
	head := new([headerSize]byte)
	f.encode(head)
	if f.body == nil {
		return mem.BufferSlice{mem.SliceBuffer(head[:])}, nil
	}
	return mem.BufferSlice{mem.SliceBuffer(head[:]), f.body}, nil
}

var errFrame = errors.New("not a frame of this protocol")

func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	f, ok := v.(*inFrame)
	if !ok {
		return encoding.GetCodecV2(proto.Name).Unmarshal(data, v)
	}
	var head [headerSize]byte
	if data.CopyTo(head[:]) < headerSize {
		return fmt.Errorf("message of %d bytes: %w", data.Len(), errFrame)
	}
	f.decode(&head)
	inline := 0
	if !f.shared {
		inline = int(f.length)
	}
	isPackedShorter := f.packed && data.Len() < headerSize+inline
	if data.Len() != headerSize+inline && !isPackedShorter {
		return fmt.Errorf("frame of %d bytes declares %d: %w", data.Len(), headerSize+inline, errFrame)
	}
	data.Ref()
	f.data = data
	return nil
}
