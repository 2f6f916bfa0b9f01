package bench

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"mp/cmd/cli"
	"mp/protocol/mppb"
)

// fakeWorker is a worker that computes nothing and speaks the protocol as one that does: Hello, then its status at every
// change and once a heartbeat, over a connection of its own or shared with others.
type fakeWorker struct {
	all   *fakeWorkers
	slot  int // its device
	conn  *grpc.ClientConn
	meter *trafficMeter // of conn
	stop  context.CancelFunc
	wake  chan struct{}

	// Guarded by all.mu.
	identity  uint64
	heartbeat time.Duration // as it was welcomed with
	view      uint64        // number of the view that it has
	caught    bool          // it has the whole state
	fault     *mppb.Fault
	dead      bool // we killed it
}

// trafficMeter counts what arrives on a connection.
type trafficMeter struct {
	arrived *atomic.Uint64
	current atomic.Pointer[meteredConn]
}

type meteredConn struct {
	net.Conn
	arrived *atomic.Uint64
}

func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.arrived.Add(uint64(n))
	return n, err
}

func (c *trafficMeter) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	k := &meteredConn{conn, c.arrived}
	c.current.Store(k)
	return k, nil
}

// assignment is what a fake worker reads of a message: which, and a view's number. The other 90 bytes of each of a thousand
// members are a thousand machines' work to decode, not this one's; all of them decode each view once.
type assignment struct {
	view uint64
	raw  []byte
}

// partialCodec is protobuf's codec, except that an assignment is not decoded.
type partialCodec struct{ encoding.CodecV2 }

func (g partialCodec) Unmarshal(data mem.BufferSlice, v any) error {
	o, ok := v.(*assignment)
	if !ok {
		return g.CodecV2.Unmarshal(data, v)
	}
	o.raw, o.view = data.Materialize(), 0
	const viewField, numberField = 2, 2 // ToWorker.view, View.number
	number, kind, n := protowire.ConsumeTag(o.raw)
	if n < 0 || number != viewField || kind != protowire.BytesType {
		return nil // another message, or none
	}
	view, n := protowire.ConsumeBytes(o.raw[n:])
	for n >= 0 && len(view) > 0 {
		number, kind, n = protowire.ConsumeTag(view)
		if n < 0 {
			break
		}
		view = view[n:]
		if number == numberField && kind == protowire.VarintType {
			o.view, n = protowire.ConsumeVarint(view)
			break
		}
		n = protowire.ConsumeFieldValue(number, kind, view)
		view = view[max(n, 0):]
	}
	if n < 0 {
		return fmt.Errorf("read the number of a view: %w", protowire.ParseError(n))
	}
	return nil
}

// run keeps a session open until ctx ends, as workers do: one that broke or could not be opened is tried again.
func (u *fakeWorker) run(ctx context.Context) {
	for {
		err := u.runSession(ctx)
		if ctx.Err() != nil {
			return
		}
		u.all.markLost(u, err)
		timer := time.NewTimer(updateEvery)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// runSession is one session, until the stream ends.
func (u *fakeWorker) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	desc := grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	stream, err := u.conn.NewStream(ctx, &desc, mppb.Control_Session_FullMethodName, grpc.ForceCodecV2(partialCodec{encoding.GetCodecV2("proto")}))
	if err != nil {
		return err
	}
	if err := stream.SendMsg(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: u.all.helloOf(u)}}); err != nil {
		return err
	}
	var o assignment
	for len(o.raw) == 0 { // signs of life come before the welcome of a coordinator that has much to do
		if err := stream.RecvMsg(&o); err != nil {
			return err
		}
	}
	m := &mppb.ToWorker{}
	if err := proto.Unmarshal(o.raw, m); err != nil {
		return err
	}
	w := m.GetWelcome()
	if w == nil {
		return fmt.Errorf("expected a welcome, got %s", m)
	}
	u.all.welcome(u, w)
	ended := make(chan error, 1)
	go func() { ended <- u.listen(stream) }()
	every := time.NewTicker(time.Duration(w.HeartbeatMs) * time.Millisecond)
	defer every.Stop()
	for last := time.Duration(0); ; {
		st, heartbeat := u.all.statusOf(u)
		if heartbeat != last {
			every.Reset(heartbeat)
			last = heartbeat
		}
		if err := stream.SendMsg(&mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: st}}); err != nil {
			return <-ended // which knows why
		}
		select {
		case <-u.wake:
		case <-every.C:
		case err := <-ended:
			return err
		}
	}
}

func (u *fakeWorker) listen(stream grpc.ClientStream) error {
	for {
		var o assignment
		if err := stream.RecvMsg(&o); err != nil {
			return err
		}
		switch {
		case o.view != 0:
			if err := u.all.take(u, o); err != nil {
				return err
			}
		case len(o.raw) > 0:
			m := &mppb.ToWorker{}
			if err := proto.Unmarshal(o.raw, m); err != nil {
				return err
			}
			if r := m.GetRefusal(); r != nil {
				return fmt.Errorf("%s: %s", r.Kind, r.Text)
			}
		}
	}
}

// hello says that eight of them share a machine, as eight GPUs do. all.mu is held.
func (u *fakeWorker) hello() *mppb.Hello {
	host := u.slot / 8
	return &mppb.Hello{
		Protocol: mppb.Protocol, Version: cli.Version(), Host: fmt.Sprintf("host-%d", host), Machine: fmt.Sprintf("%032x", host), Device: fmt.Sprintf("cuda:%d", u.slot%8),
		Address: fmt.Sprintf("10.%d.%d.%d:7071", host>>16, host>>8&255, host&255),
		Data:    u.all.data, Pid: uint32(10_000 + u.slot), Name: fmt.Sprintf("worker %d", u.slot+1), Previous: u.identity,
	}
}

func (u *fakeWorker) sendStatus() {
	select {
	case u.wake <- struct{}{}:
	default:
	}
}
