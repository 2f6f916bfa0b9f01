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

// ringStream carries one operation at a time: pieces come from one member's stream and go to another's, which are the neighbours but
// for what the last member of a machine sends its first.
type ringStream struct {
	group    *group
	from, to *control // nil: nothing comes, or goes
	in       chan receivedFrame
	back     pipe // the stream from which pieces come, for credits
	out      grpc.ClientStream
	taken    chan struct{} // closed when the other side has taken all it will of out

	box    *slots // where pieces that go lie; nil: in the stream
	spare  spare  // memory of pieces in the stream
	theirs []byte // the outbox of whom they come from; nil: in the stream
	used   int    // pieces taken from theirs since the last credit

	seq uint64 // operations begun
}

// receivedFrame is a frame, or the end of its stream.
type receivedFrame struct {
	*incoming
	at  time.Time
	err error
}

// queue is the number of frames that wait for their operation. A member sends at most two waves before its neighbour has
// taken the first, so that nobody waits to send while all others do.
const queue = 2 * allreduce.MostUnderWay

func newRingStream(g *group, from, to *control) *ringStream {
	return &ringStream{group: g, from: from, to: to, taken: make(chan struct{}), in: make(chan receivedFrame, queue), spare: make(spare, queue)}
}

// read brings the frames of the stream from which pieces come.
func (l *ringStream) read(p pipe) {
	g := l.group
	for {
		f := new(incoming)
		err := p.RecvMsg(f)
		a := receivedFrame{incoming: f, at: time.Now(), err: err}
		if err == nil {
			l.from.receive()
		}
		select {
		case l.in <- a:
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

// next waits for the next frame.
func (l *ringStream) next() (receivedFrame, error) {
	g := l.group
	select {
	case a := <-l.in:
		switch {
		case a.err == nil:
			return a, nil
		case errors.Is(a.err, io.EOF) && l.from == g.left:
			return a, g.gone()
		}
		if e := l.from.gone(a.err); e.Kind == allreduce.KindProtocol {
			g.fail(e)
		}
		return a, g.lost(l.from, a.err)
	case <-g.done:
		return receivedFrame{}, g.failed()
	}
}

// spare keeps memory of pieces that gRPC has written. It is a pool because that is how gRPC gives memory back.
type spare chan []byte

func (p spare) Get(length int) *[]byte {
	var b []byte
	select {
	case b = <-p:
	default:
	}
	if cap(b) < length {
		b = make([]byte, max(length, slotSize))
	}
	b = b[:length]
	return &b
}

func (p spare) Put(b *[]byte) {
	select {
	case p <- (*b)[:cap(*b)]:
	default:
	}
}

// leastShared is the least number of bytes of a piece that goes through shared memory.
const leastShared = 4 << 10

// buffer is memory for a piece to send.
type buffer struct {
	data []byte
	slot uint64     // where in the outbox, if shared
	body mem.Buffer // for the stream; nil: shared, or empty
}

// checksum continues the checksum that goes with the buffer by bytes of it.
func (p *buffer) checksum(g *group, crc uint32, b []byte) uint32 {
	if p.body == nil {
		return g.sample(crc, b)
	}
	return g.checksum(crc, b)
}

// buffer returns memory for a piece of length bytes; send or nothing must follow.
func (l *ringStream) buffer(length int) (buffer, error) {
	switch {
	case length == 0:
		return buffer{}, nil
	case l.box != nil && length >= leastShared:
		data, slot, err := l.box.acquire(length)
		return buffer{data: data, slot: slot}, err
	default:
		b := l.spare.Get(length)
		return buffer{data: *b, body: mem.NewBuffer(b, l.spare)}, nil
	}
}

// send sends a piece.
func (l *ringStream) send(h header, p buffer) error {
	h.kind, h.length = frameData, uint32(len(p.data))
	h.shared, h.slot, h.sent = len(p.data) > 0 && p.body == nil, p.slot, int64(time.Since(l.group.born))
	if err := l.out.SendMsg(&outgoing{header: h, body: p.body}); err != nil {
		return l.group.lost(l.to, err)
	}
	return nil
}

func (l *ringStream) protocol(format string, args ...any) error {
	return &allreduce.PeerError{Rank: l.from.rank, Kind: allreduce.KindProtocol, Err: fmt.Errorf(format, args...)}
}

var errChecksum = errors.New("checksum mismatch in a received chunk")

// damaged says that what came has changed on its way.
func (l *ringStream) damaged() error {
	return &allreduce.PeerError{Rank: l.from.rank, Kind: allreduce.KindChecksum, Err: errChecksum}
}

// stride is the number of bytes that are worked on at once: they stay in the innermost cache meanwhile.
const stride = 4 * 16 * allreduce.Block

// take gives the frame's body to use in strides of integers, with the element of the piece at which each begins, and then
// checks it. It frees the frame.
func (l *ringStream) take(f *incoming, use func(q []int32, at int) error) error {
	crc, err := uint32(0), error(nil)
	if f.shared {
		body := l.theirs[f.slot:][:f.length]
		for lo := 0; lo < len(body) && err == nil; lo += stride {
			b := body[lo:min(lo+stride, len(body))]
			crc = l.group.sample(crc, b)
			err = use(integersOf(b), lo/4)
		}
		l.used++
	} else {
		part := make([]int32, min(stride, (int(f.length)+3)&^3)/4)
		room, n, at := bytesOf(part), 0, 0
		flush := func() {
			if n > 0 && err == nil {
				crc = l.group.checksum(crc, room[:n])
				err = use(part[:n/4], at)
				at, n = at+n/4, 0
			}
		}
		f.pieces(func(b []byte) {
			for len(b) > 0 && err == nil {
				k := copy(room[n:], b)
				if b, n = b[k:], n+k; n == len(room) {
					flush()
				}
			}
		})
		flush()
	}
	want := f.crc
	f.free()
	if err == nil && crc != want {
		err = l.damaged()
	}
	return err
}

// settle says how many slots of the outbox from which pieces come are free again.
func (l *ringStream) settle() error {
	if l.used == 0 {
		return nil
	}
	c := &outgoing{header: header{kind: frameCredit, offset: uint64(l.used)}}
	l.used = 0
	if err := l.back.SendMsg(c); err != nil {
		return l.group.lost(l.from, err)
	}
	return nil
}

// listen reads from the stream on which pieces go which slots are free again, until the other side ends it.
func (l *ringStream) listen(s grpc.ClientStream) {
	defer close(l.taken)
	for {
		var f incoming
		if s.RecvMsg(&f) != nil {
			return // the control stream knows why
		}
		f.free()
		if f.kind != frameCredit || l.box == nil || !l.box.release(f.offset) {
			l.group.fail(&allreduce.PeerError{Rank: l.to.rank, Kind: allreduce.KindProtocol, Err: fmt.Errorf("frame of kind %q gives slots free that were not used", f.kind)})
			return
		}
	}
}

// closeSend says that nothing more comes.
func (l *ringStream) closeSend() {
	if l.out != nil {
		l.out.CloseSend()
	}
}

// free gives shared memory back. Nobody uses the stream any more.
func (l *ringStream) free() {
	if l.box != nil {
		l.box.close()
	}
	if l.theirs != nil {
		unix.Munmap(l.theirs)
	}
}

// bytesOf is x's memory.
func bytesOf(x []int32) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x))), 4*len(x))
}

// integersOf is the memory of b, which is aligned.
func integersOf(b []byte) []int32 {
	return unsafe.Slice((*int32)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/4)
}
