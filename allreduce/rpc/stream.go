package rpc

import (
	"errors"
	"fmt"
	"io"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"mp/allreduce"
)

// A chunk is a range of a collective's vector. It travels inline, in its frame, or in a slot, a fixed-size buffer in
// the sender's shared memory. The receiver returns a credit for each slot that it has read.

// dataStream carries one collective at a time. It receives chunks from one peer and sends them to
// another. These are the left and right neighbours, except for the shortcut from a machine's last
// member to its first.
type dataStream struct {
	group    *group
	from, to *peer // nil if that direction is unused
	in       chan receivedFrame
	credits  msgStream // incoming stream; credits are sent back on it
	out      grpc.ClientStream
	outEnded chan struct{} // closed when the receiver has ended the outgoing stream

	shm            *slotPool  // shared memory for outgoing chunks; nil if they are sent inline
	pool           bufferPool // buffers for inline chunks
	peerShm        []byte     // the sender's shared memory; nil if chunks arrive inline
	pendingCredits int        // slots of peerShm consumed since the last credit

	sendsPacked, receivesPacked bool // as agreed with the receiver and the sender
	packedScratch               []byte
	unpackedScratch             []int32

	seq uint64 // number of collectives started
}

// receivedFrame is a frame with its arrival time, or the error that ended the stream.
type receivedFrame struct {
	*inFrame
	at  time.Time
	err error
}

// recvQueueSize is the number of frames that can wait for their collective. A member runs at most
// two pipeline iterations ahead of its neighbour, so the ring cannot deadlock on sends.
const recvQueueSize = 2 * allreduce.MaxInFlight

func newDataStream(g *group, from, to *peer) *dataStream {
	return &dataStream{
		group: g, from: from, to: to,
		outEnded: make(chan struct{}), in: make(chan receivedFrame, recvQueueSize), pool: make(bufferPool, recvQueueSize),
	}
}

// readFrames queues the frames of the incoming stream until it ends or the group breaks.
func (ds *dataStream) readFrames(p msgStream) {
	g := ds.group
	for {
		f := new(inFrame)
		err := p.RecvMsg(f)
		frame := receivedFrame{inFrame: f, at: time.Now(), err: err}
		if err == nil {
			ds.from.markAlive()
		}
		select {
		case ds.in <- frame:
		case <-g.done:
			if err == nil {
				f.free()
			}
			return
		}
		if err != nil {
			return
		}
	}
}

// recvFrame blocks until the next frame arrives. A stream error breaks the group.
func (ds *dataStream) recvFrame() (receivedFrame, error) {
	g := ds.group
	select {
	case frame := <-ds.in:
		switch {
		case frame.err == nil:
			return frame, nil
		case errors.Is(frame.err, io.EOF) && ds.from == g.left:
			return frame, g.failOnEOF()
		}
		if e := ds.from.streamError(frame.err); e.Kind == allreduce.KindProtocol {
			g.fail(e)
		}
		return frame, g.failOnStreamError(ds.from, frame.err)
	case <-g.done:
		return receivedFrame{}, g.waitErr()
	}
}

// bufferPool is a mem.BufferPool for inline chunks. gRPC returns each buffer after writing it.
type bufferPool chan []byte

func (p bufferPool) Get(length int) *[]byte {
	var b []byte
	select {
	case b = <-p:
	default:
	}
	if cap(b) < length {
		b = make([]byte, max(length, allreduce.PackBufferSize(slotSize)))
	}
	b = b[:length]
	return &b
}

func (p bufferPool) Put(b *[]byte) {
	select {
	case p <- (*b)[:cap(*b)]:
	default:
	}
}

// minSharedBytes is the size from which chunks are sent through shared memory.
const minSharedBytes = 4 << 10

// sendBuffer is the memory of an outgoing chunk.
type sendBuffer struct {
	data []byte
	slot uint64     // offset in shared memory, if shared
	body mem.Buffer // inline body; nil if shared or empty
}

// checksum updates crc with b, a range of the buffer. Shared memory is only sampled.
func (p *sendBuffer) checksum(g *group, crc uint32, b []byte) uint32 {
	if p.body == nil {
		return g.sampledChecksum(crc, b)
	}
	return g.checksum(crc, b)
}

// allocBuffer returns memory for a chunk of length bytes. The caller must send it unless the
// collective fails.
func (ds *dataStream) allocBuffer(length int) (sendBuffer, error) {
	switch {
	case length == 0:
		return sendBuffer{}, nil
	case ds.shm != nil && length >= minSharedBytes:
		data, slot, err := ds.shm.acquire(length)
		return sendBuffer{data: data, slot: slot}, err
	default:
		b := ds.pool.Get(length)
		return sendBuffer{data: *b, body: mem.NewBuffer(b, ds.pool)}, nil
	}
}

// send completes the header and sends a chunk.
func (ds *dataStream) send(h header, p sendBuffer) error {
	h.kind = frameData
	h.length = uint32(len(p.data))
	h.shared = len(p.data) > 0 && p.body == nil
	h.slot = p.slot
	if h.packed {
		h.slot = uint64(h.crc)
	}
	h.sent = int64(time.Since(ds.group.created))
	if err := ds.out.SendMsg(&outFrame{header: h, body: p.body}); err != nil {
		return ds.group.failOnStreamError(ds.to, err)
	}
	return nil
}

// protocolError returns a PeerError that blames the sender for a protocol violation.
func (ds *dataStream) protocolError(format string, args ...any) error {
	return &allreduce.PeerError{Rank: ds.from.rank, Kind: allreduce.KindProtocol, Err: fmt.Errorf(format, args...)}
}

var errChecksum = errors.New("checksum mismatch in a received chunk")

// checksumError returns a PeerError for corrupted data from the sender.
func (ds *dataStream) checksumError() error {
	return &allreduce.PeerError{Rank: ds.from.rank, Kind: allreduce.KindChecksum, Err: errChecksum}
}

// consumeFrame passes the frame's body to fn in strides, with the byte offset of each in the
// chunk. It then verifies the checksum and frees the frame.
func (ds *dataStream) consumeFrame(f *inFrame, e allreduce.Encoding, fn func(b []byte, at int) error) error {
	strideBytes := e.Bytes(strideLen)
	crc := uint32(0)
	err := error(nil)
	switch {
	case f.packed:
		var body []byte
		body, err = ds.unpack(f, e)
		for lo := 0; lo < len(body) && err == nil; lo += strideBytes {
			b := body[lo:min(lo+strideBytes, len(body))]
			crc = ds.group.checksum(crc, b)
			err = fn(b, lo)
		}
	case f.shared:
		body := ds.peerShm[f.slot:][:f.length]
		for lo := 0; lo < len(body) && err == nil; lo += strideBytes {
			b := body[lo:min(lo+strideBytes, len(body))]
			err = fn(b, lo)
			crc = ds.group.sampledChecksum(crc, b) // Sampling first would miss the cache on every page.
		}
		ds.pendingCredits++
	default:
		stride := make([]int32, min(strideBytes, (int(f.length)+3)&^3)/4)
		scratch := asBytes(stride)
		n := 0
		at := 0
		flush := func() {
			if n > 0 && err == nil {
				crc = ds.group.checksum(crc, scratch[:n])
				err = fn(scratch[:n], at)
				at += n
				n = 0
			}
		}
		f.forEachBuffer(func(b []byte) {
			for len(b) > 0 && err == nil {
				k := copy(scratch[n:], b)
				b = b[k:]
				n += k
				if n == len(scratch) {
					flush()
				}
			}
		})
		flush()
	}
	want := f.crc
	f.free()
	if err == nil && crc != want {
		err = ds.checksumError()
	}
	return err
}

// sendCredits returns the consumed shared-memory slots to the sender.
func (ds *dataStream) sendCredits() error {
	if ds.pendingCredits == 0 {
		return nil
	}
	c := &outFrame{header: header{kind: frameCredit, offset: uint64(ds.pendingCredits)}}
	ds.pendingCredits = 0
	if err := ds.credits.SendMsg(c); err != nil {
		return ds.group.failOnStreamError(ds.from, err)
	}
	return nil
}

// readCredits receives credits on the outgoing stream until the receiver ends it.
func (ds *dataStream) readCredits(s grpc.ClientStream) {
	defer close(ds.outEnded)
	for {
		var f inFrame
		if s.RecvMsg(&f) != nil {
			return // the control stream reports the cause
		}
		f.free()
		if f.kind != frameCredit || ds.shm == nil || !ds.shm.release(f.offset) {
			cause := fmt.Errorf("frame of kind %q is not a valid shared-memory credit", f.kind)
			ds.group.fail(&allreduce.PeerError{Rank: ds.to.rank, Kind: allreduce.KindProtocol, Err: cause})
			return
		}
	}
}

// closeSend half-closes the outgoing stream.
func (ds *dataStream) closeSend() {
	if ds.out != nil {
		ds.out.CloseSend()
	}
}

// free unmaps the shared memory. The stream must no longer be in use.
func (ds *dataStream) free() {
	if ds.shm != nil {
		ds.shm.close()
	}
	if ds.peerShm != nil {
		unix.Munmap(ds.peerShm)
	}
}

// asBytes reinterprets x as bytes without copying.
func asBytes(x []int32) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x))), 4*len(x))
}

// asInt32s reinterprets b, which must be 4-byte aligned, as integers without copying.
func asInt32s(b []byte) []int32 {
	return unsafe.Slice((*int32)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/4)
}
