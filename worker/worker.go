// Package worker is one device's part of a run: it computes shards, all-reduces them, validates, writes checkpoints, copies the state from
// peers and resumes.
//
// It owns the training loop and knows models, data, optimizers and checkpoints. It must never import the coordinator, which it meets in mppb
// only, read flags or the environment, or print. Events go to a metrics.Sink.
//
// Start reading at step.go, one step on one screen; viewrun.go is the loop over steps, engine.go the loop over views, and DESIGN.md explains why
// a step is a transaction. Worker drives the engine, for clusters, tests and benchmarks alike.
package worker

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mp/allreduce"
	"mp/attack/remote"
	"mp/metrics"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/worker/packs"
)

// Worker trains on one device. Its views come from a coordinator (cluster.go), or it has one fixed view (standalone.go); the weights are the
// same either way. Only Drain, Ready, Alive and Facts are safe for concurrent use.
type Worker struct {
	Config
	engine *engine
	abort  context.CancelFunc // stops the engine's background writes
	server *peerServer        // nil: it has no peers

	leader   *client.Client // nil if standalone, as are the next three
	session  *session
	library  *packs.Library
	attacks  *remote.Runner
	patience time.Duration // how long a draining worker waits to be released
	drain    chan struct{} // closed by Drain
	once     sync.Once
	stalls   stallDetector

	prepared  [answerSources][]*mppb.Prepared // see answers; guarded by session.mu
	switching atomic.Pointer[Switch]          // why it drains; nil: it was asked to

	fixed    *fixedView // nil in a cluster
	stepping *viewRun   // nil before Join
}

// New opens a worker's port. A standalone worker also builds its model and optimizer, from Spec.Resume or Spec.Init if set. Close the worker.
func New(ctx context.Context, c Config) (*Worker, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	w := &Worker{Config: c, patience: drainPatience, drain: make(chan struct{})}
	setUp := w.setUpCluster
	if c.standalone() {
		setUp = w.setUpStandalone
	}
	if err := setUp(ctx); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// startEngine completes c with what is the same for every worker.
func (w *Worker) startEngine(c engineConfig) {
	c.device, c.train, c.val, c.extra, c.allReduce = w.Device, w.Train, w.Val, w.Extra, w.AllReduce
	c.version, c.kernels, c.log, c.injected = w.Version, kernels(), w.Logger, w.Fault
	c.spool = spoolIn(cmp.Or(w.Scratch, w.Directory))
	var background context.Context
	background, w.abort = context.WithCancel(context.Background())
	w.engine = newEngine(background, c)
}

// Run trains until there is nothing left to do. Call it once.
//
// A standalone worker returns its job's result; if ctx ends first, it saves the state between two steps and returns ErrStopped. In a cluster the
// coordinator gets the results; Run returns ErrDrained after Drain, ErrRefused if the worker is rejected, or a *Switch, and if ctx ends it stops at
// once, as if it had been killed.
func (w *Worker) Run(ctx context.Context) (Result, error) {
	if w.standalone() {
		return w.conclude(ctx, w.engine.run(ctx))
	}
	defer context.AfterFunc(ctx, w.abort)()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	if joined := w.session.connected; w.OnJoin != nil {
		running.Go(func() {
			select {
			case <-joined:
				w.OnJoin()
			case <-ctx.Done():
			}
		})
	}
	trained, left := make(chan error, 1), make(chan error, 1)
	running.Go(func() { trained <- w.engine.run(ctx) })
	running.Go(func() { left <- w.session.run(ctx) })
	running.Go(func() { w.library.Run(ctx) })
	err := w.supervise(ctx, trained, left)
	if to := w.switching.Load(); to != nil && errors.Is(err, ErrDrained) {
		err = errors.Join(to, err)
	}
	return Result{}, err
}

// Close frees the worker's tensors and closes its port. The device and the packs are the caller's.
func (w *Worker) Close() {
	if v := w.stepping; v != nil && v.group != nil {
		_ = v.group.Close() // nothing is left to sum
		v.nccl.close()
	}
	if w.engine != nil {
		w.abort()
		w.engine.close()
		if !w.standalone() {
			w.closeSink(w.engine.sinks)
		}
	}
	if w.server != nil {
		w.server.close()
	}
	if w.attacks != nil {
		w.attacks.Close()
	}
	if w.library != nil {
		w.library.Close()
	}
	if w.leader != nil {
		w.leader.Close()
	}
}

func (w *Worker) closeSink(s metrics.Sink) {
	if c, ok := s.(io.Closer); ok {
		if err := c.Close(); err != nil {
			w.Logger.Warn("metrics were lost", "reason", err)
		}
	}
}

// nowhereSink discards events.
type nowhereSink struct{}

func (nowhereSink) Emit(metrics.Event) {}

// kernels are the element-wise loops of the all-reduce.
func kernels() allreduce.Kernels {
	return allreduce.Kernels{Exponents: ops.FixedExponents, Quantize: ops.FixedQuantize, Dequantize: ops.FixedDequantize, Add: ops.FixedAdd}
}
