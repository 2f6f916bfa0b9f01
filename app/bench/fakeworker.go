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

	"mp/internal/ctxtime"
	"mp/protocol/mppb"
)

// fakeWorker follows the worker protocol but computes nothing. It sends Hello, then its status on
// every change and heartbeat. It may share its connection with other fake workers.
type fakeWorker struct {
	group       *fakeWorkers // all fake workers of the job, with their shared view and progress
	deviceIndex int          // index of the simulated device
	conn        *grpc.ClientConn
	meter       *trafficMeter // of conn
	stop        context.CancelFunc
	wake        chan struct{} // makes runSession send the status now

	// Guarded by group.mu.
	id        uint64
	heartbeat time.Duration // interval from the Welcome message
	view      uint64        // number of the last view received
	caughtUp  bool          // has the current training state
	fault     *mppb.Fault   // the broken ring connection that it reports, or nil
	dead      bool          // killed by the benchmark
}

// trafficMeter counts the bytes received on a connection.
type trafficMeter struct {
	received *atomic.Uint64
	current  atomic.Pointer[meteredConn]
}

type meteredConn struct {
	net.Conn
	received *atomic.Uint64
}

func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(uint64(n))
	return n, err
}

// dial opens a TCP connection whose received bytes are counted.
func (c *trafficMeter) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	k := &meteredConn{conn, c.received}
	c.current.Store(k)
	return k, nil
}

// rawMessage is a coordinator message of which only the view number is decoded. A view takes about
// 90 bytes per member, and decoding it once per fake worker would load this machine with the work
// of a thousand.
type rawMessage struct {
	view uint64
	raw  []byte
}

// partialCodec is the protobuf codec, except that it decodes only the view number into a
// rawMessage.
type partialCodec struct{ encoding.CodecV2 }

func (g partialCodec) Unmarshal(data mem.BufferSlice, v any) error {
	o, ok := v.(*rawMessage)
	if !ok {
		return g.CodecV2.Unmarshal(data, v)
	}
	o.raw = data.Materialize()
	o.view = 0

	const viewField, numberField = 2, 2 // ToWorker.view, View.number
	number, kind, n := protowire.ConsumeTag(o.raw)
	if n < 0 || number != viewField || kind != protowire.BytesType {
		return nil // not a view, or empty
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

// run keeps a session open until ctx is canceled. Like a real worker, it reconnects after an error.
func (u *fakeWorker) run(ctx context.Context) {
	for {
		err := u.runSession(ctx)
		if ctx.Err() != nil {
			return
		}
		u.group.markLost(u, err)
		if ctxtime.Sleep(ctx, updateInterval) != nil {
			return
		}
	}
}

// runSession opens a session with Hello, waits for the coordinator's Welcome, which assigns the
// worker's ID and heartbeat interval, and sends status messages until the stream ends.
func (u *fakeWorker) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	desc := grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	codec := grpc.ForceCodecV2(partialCodec{encoding.GetCodecV2("proto")})
	stream, err := u.conn.NewStream(ctx, &desc, mppb.Control_Session_FullMethodName, codec)
	if err != nil {
		return err
	}

	if err := stream.SendMsg(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: u.buildHello()}}); err != nil {
		return err
	}

	var o rawMessage
	for len(o.raw) == 0 { // a busy coordinator sends empty keepalives before Welcome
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
	u.group.handleWelcome(u, w)

	ended := make(chan error, 1)
	go func() { ended <- u.receiveLoop(stream) }()
	every := time.NewTicker(time.Duration(w.HeartbeatMs) * time.Millisecond)
	defer every.Stop()
	for last := time.Duration(0); ; {
		st, heartbeat := u.group.status(u)
		if heartbeat != last {
			every.Reset(heartbeat)
			last = heartbeat
		}
		if err := stream.SendMsg(&mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: st}}); err != nil {
			return <-ended // the receive error has the cause
		}
		select {
		case <-u.wake:
		case <-every.C:
		case err := <-ended:
			return err
		}
	}
}

// receiveLoop passes views to the group until the stream fails or the coordinator refuses the
// worker.
func (u *fakeWorker) receiveLoop(stream grpc.ClientStream) error {
	for {
		var o rawMessage
		if err := stream.RecvMsg(&o); err != nil {
			return err
		}
		switch {
		case o.view != 0:
			if err := u.group.receiveView(u, o); err != nil {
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

// buildHello simulates machines with eight GPUs each.
func (u *fakeWorker) buildHello() *mppb.Hello {
	u.group.mu.Lock()
	defer u.group.mu.Unlock()
	host := u.deviceIndex / 8
	return &mppb.Hello{
		Protocol: mppb.Protocol, Version: u.group.version,
		Host: fmt.Sprintf("host-%d", host), Machine: fmt.Sprintf("%032x", host), Device: fmt.Sprintf("cuda:%d", u.deviceIndex%8),
		Address: fmt.Sprintf("10.%d.%d.%d:7071", host>>16, host>>8&255, host&255),
		Data:    u.group.data, Pid: uint32(10_000 + u.deviceIndex), Name: fmt.Sprintf("worker %d", u.deviceIndex+1), Previous: u.id,
	}
}

// sendStatus wakes runSession, which sends the status. It does not block.
func (u *fakeWorker) sendStatus() {
	select {
	case u.wake <- struct{}{}:
	default:
	}
}
