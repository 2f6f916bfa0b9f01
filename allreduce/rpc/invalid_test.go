package rpc

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"mp/allreduce"
)

// The neighbour's address has a server that uses another protocol or never responds.
func TestFormWithOtherProtocol(t *testing.T) {
	listen := func(t *testing.T, handle func(net.Conn)) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		wg.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				wg.Go(func() {
					defer c.Close()
					handle(c)
				})
			}
		})
		t.Cleanup(func() {
			l.Close()
			wg.Wait()
		})
		return l.Addr().String()
	}
	const timeout = 300 * time.Millisecond
	for name, c := range map[string]struct {
		address  func(t *testing.T) string
		kind     string // of the PeerError; empty if Form waits until its deadline
		wantText string
	}{
		"closes the connection": {func(t *testing.T) string { return listen(t, func(net.Conn) {}) }, "", "does not speak the ring protocol"},
		"HTTP/1 server": {func(t *testing.T) string {
			return listen(t, func(c net.Conn) {
				io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
				io.Copy(io.Discard, c)
			})
		}, "", "HTTP/1.1"},
		"never responds": {func(t *testing.T) string {
			return listen(t, func(c net.Conn) { io.Copy(io.Discard, c) })
		}, "", "no response"},
		"another gRPC service": {func(t *testing.T) string {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			s, served := grpc.NewServer(), make(chan struct{})
			go func() {
				s.Serve(l)
				close(served)
			}()
			t.Cleanup(func() {
				s.Stop()
				<-served
			})
			return l.Addr().String()
		}, allreduce.KindProtocol, "unknown service mp.allreduce.Ring"},
	} {
		t.Run(name, func(t *testing.T) {
			s, address := newNode(t, ""), c.address(t)
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			if c.kind != "" {
				ctx, cancel = context.WithTimeout(context.Background(), 20*time.Second)
			}
			defer cancel()
			_, err := s.Form(ctx, Config{Members: []Member{s.Member, {Address: address}}, FailAfter: time.Second})
			if c.kind != "" {
				checkPeerError(t, err, 1, c.kind)
			} else if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "rank 1 at "+address) {
				t.Errorf("got %v, want the context's error and rank 1's address", err)
			}
			if err == nil || !strings.Contains(err.Error(), c.wantText) {
				t.Errorf("got %v, want an error that contains %q", err, c.wantText)
			}
			t.Log(err)
		})
	}
}

// Rank 1 sends an invalid frame to rank 0.
func TestInvalidFramesBreakGroup(t *testing.T) {
	payload := asBytes([]int32{1, 2, 3, 4})
	good := header{kind: frameData, op: opSum, seq: 1, total: 16, length: 16}
	for name, c := range map[string]struct {
		change func(*header)
		body   []byte
		kind   string
	}{
		"checksum mismatch":         {func(h *header) { h.crc ^= 4 }, payload, allreduce.KindChecksum},
		"corrupted offset":          {func(h *header) { h.offset, h.crc = 4, h.crc^4 }, payload, allreduce.KindChecksum},
		"wrong sequence number":     {func(h *header) { h.seq = 9 }, payload, allreduce.KindProtocol},
		"wrong operation":           {func(h *header) { h.op = opExchange }, payload, allreduce.KindProtocol},
		"wrong chunk size":          {func(h *header) { h.length = 12 }, payload[:12], allreduce.KindProtocol},
		"wrong offset":              {func(h *header) { h.offset = 4 }, payload, allreduce.KindProtocol},
		"wrong step":                {func(h *header) { h.step = 1 }, payload, allreduce.KindProtocol},
		"length exceeds the body":   {func(h *header) { h.length = 1 << 30 }, payload, allreduce.KindProtocol},
		"slot beyond shared memory": {func(h *header) { h.shared, h.slot = true, 1<<40 }, nil, allreduce.KindProtocol},
		"slot offset overflows":     {func(h *header) { h.shared, h.slot = true, ^uint64(0)-7 }, nil, allreduce.KindProtocol},
		"packed without agreement":  {func(h *header) { h.packed, h.slot = true, uint64(h.crc) }, payload[:8], allreduce.KindProtocol},
		"unexpected hello":          {func(h *header) { h.kind = frameHello }, payload, allreduce.KindProtocol},
		"oversized message":         {func(h *header) { h.length = 5 << 20 }, make([]byte, 5<<20), allreduce.KindProtocol},
		"malformed frame":           {func(h *header) { h.kind = 0 }, []byte{1}, allreduce.KindProtocol},
	} {
		t.Run(name, func(t *testing.T) {
			g := formGroup(t, newNodes(t, 2, "m"), Config{})
			f := &outFrame{header: good}
			if c.body != nil {
				f.body = mem.SliceBuffer(c.body)
				f.crc = g[1].(*group).checksum(0, c.body)
			}
			c.change(&f.header)
			if err := g[1].(*group).sum.out.SendMsg(f); err != nil {
				t.Fatal(err)
			}
			err := g[0].Sum(context.Background(), []int32{1, 2, 3, 4})
			checkPeerError(t, err, 1, c.kind)
			t.Log(err)
			for err = nil; err == nil; { // the first sum may still complete
				err = g[1].Sum(context.Background(), []int32{1, 2, 3, 4})
			}
			checkPeerError(t, err, 1, c.kind)
		})
	}
}

// Rank 1 bypasses the length check of its own Exchange.
func TestInvalidExchangeLengthBreaksGroup(t *testing.T) {
	for name, size := range map[string]int{"above the limit": allreduce.MaxMessageBytes + 1, "length mismatch": 100} {
		t.Run(name, func(t *testing.T) {
			g := formGroup(t, newNodes(t, 2, ""), Config{})
			body := make([]byte, size)
			h := header{kind: frameData, op: opExchange, seq: 1, total: uint64(max(size, allreduce.MaxMessageBytes)), length: uint32(size)}
			f := &outFrame{header: h, body: mem.SliceBuffer(body)}
			f.crc = g[1].(*group).checksum(0, body)
			if err := g[1].(*group).sum.out.SendMsg(f); err != nil {
				t.Fatal(err)
			}
			_, err := g[0].Exchange(context.Background(), nil)
			checkPeerError(t, err, 1, allreduce.KindProtocol)
			t.Log(err)
		})
	}
}

func TestInvalidHelloIsRejected(t *testing.T) {
	s := newNode(t, "")
	dial := func(options ...grpc.CallOption) *grpc.ClientConn {
		c, err := grpc.NewClient(s.Address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(options...))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	ours := dial(grpc.ForceCodecV2(codec{}))
	for name, c := range map[string]struct {
		first *outFrame
		code  codes.Code
	}{
		"no hello":         {&outFrame{header: header{kind: frameData}}, codes.InvalidArgument},
		"not JSON":         {&outFrame{header: header{kind: frameHello, length: 1}, body: mem.SliceBuffer("{")}, codes.InvalidArgument},
		"another protocol": {newJSONFrame(frameHello, hello{Protocol: protocolVersion + 1}), codes.FailedPrecondition},
		"wrong length":     {&outFrame{header: header{kind: frameHello, length: 7}}, codes.Internal},
	} {
		stream, err := ours.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, LinkMethod)
		if err != nil {
			t.Fatal(err)
		}
		stream.SendMsg(c.first)
		if err := stream.RecvMsg(new(inFrame)); status.Code(err) != c.code {
			t.Errorf("%s got %v, want %v", name, err, c.code)
		} else {
			t.Log(err)
		}
	}
}

func TestBitFlipsAreDetected(t *testing.T) {
	body := []byte("sixteen bytes...")
	h := header{kind: frameData, op: opSum, step: 1, seq: 2, total: 64, offset: 32, length: 16, lead: -5, sent: 7}
	sent := &outFrame{header: h, body: mem.SliceBuffer(body)}
	sent.crc = crc32.Checksum(body, castagnoli)
	good, err := codec{}.Marshal(sent)
	if err != nil {
		t.Fatal(err)
	}
	read := func(data []byte) (*inFrame, error) {
		f := new(inFrame)
		return f, codec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(data)}, f)
	}
	data := good.Materialize()
	if f, err := read(data); err != nil || f.header != sent.header || !f.hasValidChecksum() {
		t.Fatalf("unmodified frame: got %+v, valid checksum %t, %v", f.header, f.hasValidChecksum(), err)
	}
	for i := range 8 * len(data) {
		changed := slices.Clone(data)
		changed[i/8] ^= 1 << (i % 8)
		f, err := read(changed)
		if err == nil && f.hasValidChecksum() {
			t.Errorf("undetected flip of bit %d in byte %d: %+v", i%8, i/8, f.header)
		}
	}
}

func FuzzFrame(f *testing.F) {
	seeds := []*outFrame{{header: header{kind: frameData, length: 3}, body: mem.SliceBuffer("abc")}, newJSONFrame(frameHello, hello{}), {}}
	for _, frame := range seeds {
		data, err := codec{}.Marshal(frame)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data.Materialize())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var in inFrame
		if (codec{}).Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, &in) == nil && !in.shared && !in.packed && len(in.copyBody()) != int(in.length) {
			t.Errorf("frame of %d bytes: got a body of %d, the header declares %d", len(b), len(in.copyBody()), in.length)
		}
	})
}
