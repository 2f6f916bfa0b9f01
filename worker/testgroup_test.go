package worker

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"mp/allreduce"
	"mp/protocol/mppb"
)

// formGroup implements groupFactory. The group calls the worker's hook.
func (h *testWorker) formGroup(ctx context.Context, o assignment) (allreduce.Group, error) {
	c := h.cluster
	var g allreduce.Group
	if h.peers == nil {
		c.mu.Lock()
		g = c.groups[o.view.Number][o.rank]
		c.mu.Unlock()
	} else {
		var err error
		if g, err = (ringFactory{h.peers, func() time.Duration { return 10 * time.Second }}).formGroup(ctx, o); err != nil {
			return nil, err
		}
	}
	c.mu.Lock()
	h.group = g
	dead := h.dead
	c.mu.Unlock()
	if dead {
		g.Close()
	}
	return &hookedGroup{Group: g, worker: h}, nil
}

// hookedGroup calls the worker's hook at each moment of a step or validation.
type hookedGroup struct {
	allreduce.Group
	worker *testWorker
	mu     sync.Mutex
	steps  int  // completed gradient sums
	inSum  bool // a gradient sum is running
	summed int  // its elements summed so far
	// its calls of Sum so far
	ops int
}

func (g *hookedGroup) callHook(phase string) {
	if g.worker.hook != nil {
		g.worker.hook(g.worker, moment{phase, g.steps})
	}
}

func (g *hookedGroup) Exchange(ctx context.Context, message []byte) ([][]byte, error) {
	g.callHook("agree")
	return g.Group.Exchange(ctx, message)
}

func (g *hookedGroup) Max(ctx context.Context, data []byte) error {
	g.mu.Lock()
	first := !g.inSum
	g.inSum = true
	g.mu.Unlock()
	if first {
		g.callHook("before")
	}
	return g.Group.Max(ctx, data)
}

func (g *hookedGroup) Sum(ctx context.Context, data []int32) error {
	// In adversarial training, diagnostics follow the limbs. With few classes they are shorter than
	// the limbs.
	if len(data)/validationLimbs == 1 && g.worker.engine.replica.Job.ValidationDue(g.worker.engine.replica.State.Position) {
		g.callHook("validate")
		err := g.Group.Sum(ctx, data)
		if err == nil {
			g.callHook("validated")
		}
		return err
	}
	g.mu.Lock()
	signs := !g.inSum // A Sum without a preceding Max gathers the signs of free adversarial training.
	g.mu.Unlock()
	if signs {
		g.callHook("signs")
		return g.Group.Sum(ctx, data)
	}
	g.mu.Lock()
	g.ops++
	during := g.ops == 2
	g.mu.Unlock()
	if during {
		g.callHook("during")
	}
	if err := g.Group.Sum(ctx, data); err != nil {
		return err
	}
	g.mu.Lock()
	g.summed += len(data)
	ended := g.summed == g.worker.engine.replica.Stepper.Buffers.Layout.Length
	if ended {
		g.summed, g.ops, g.inSum = 0, 0, false
		g.steps++
	}
	g.mu.Unlock()
	if ended {
		g.callHook("after")
	}
	return nil
}

// dial implements peerDialer.
func (h *testWorker) dial(m *mppb.Member) (mppb.PeerClient, func() error, error) {
	if h.peers != nil {
		return h.peers.dial(m)
	}
	c := h.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.workers {
		if o.id == m.Worker {
			return inProcessPeer{worker: o}, func() error { return nil }, nil
		}
	}
	return nil, nil, fmt.Errorf("no worker %d", m.Worker)
}

// inProcessPeer is a client that calls another test worker's stateServer directly.
type inProcessPeer struct {
	mppb.PeerClient
	worker *testWorker
}

func (l inProcessPeer) State(ctx context.Context, r *mppb.StateRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[mppb.StatePart], error) {
	s := &statePipe{ctx: ctx, worker: l.worker, parts: make(chan *mppb.StatePart), end: make(chan error, 1)}
	go func() { s.end <- l.worker.engine.snapshots.State(r, statePipeServer{statePipe: s}) }()
	return s, nil
}

// statePipe is the client side of an in-memory State stream.
type statePipe struct {
	grpc.ClientStream
	ctx    context.Context
	worker *testWorker
	parts  chan *mppb.StatePart
	end    chan error
}

// statePipeServer is the server side of a statePipe.
type statePipeServer struct {
	grpc.ServerStream
	*statePipe
}

func (p statePipeServer) Context() context.Context { return p.ctx }

func (p statePipeServer) Send(m *mppb.StatePart) error {
	m = proto.CloneOf(m)
	if f := p.worker.onSendPart; f != nil {
		if err := f(p.worker, m); err != nil {
			return err
		}
	}
	select {
	case p.parts <- m:
		return nil
	case <-p.ctx.Done():
		return p.ctx.Err()
	}
}

func (p *statePipe) Context() context.Context { return p.ctx }

func (p *statePipe) Recv() (*mppb.StatePart, error) {
	select {
	case m := <-p.parts:
		return m, nil
	case err := <-p.end:
		if err == nil {
			err = io.EOF
		}
		return nil, err
	case <-p.ctx.Done():
		return nil, p.ctx.Err()
	}
}
