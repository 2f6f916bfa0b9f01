// Package worker runs one device's part of a training job. It computes shards, all-reduces them,
// validates, writes checkpoints, and recovers its state from peers or checkpoints.
//
// It must not import the coordinator, read flags or the environment, or print. It communicates with
// the coordinator only through package mppb, and sends events to a metrics.Sink.
//
// Start reading at step.go, which shows one step. viewrun.go is the loop over steps, and engine.go
// the loop over views. DESIGN.md explains why a step is a transaction. Clusters, tests and
// benchmarks all use the same engine.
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

	"mp/attack/remote"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/worker/packs"
)

// Worker trains on one device. It gets its views from a coordinator (cluster.go) or is standalone
// and has one fixed view (standalone.go); the weights are the same either way. Only Drain, Ready,
// Alive, Facts, ReportFailure and DialNATS are safe for concurrent use.
type Worker struct {
	Config
	// executes the views
	engine      *engine
	cancelSaves context.CancelFunc // cancels the engine's background writes
	server      *peerServer        // nil if the worker has no peers

	leader *client.Client // nil if standalone, as are the next three
	// the stream to the leader
	session *session
	// prefetches the datasets of jobs
	library      *packs.Library
	attacks      *remote.Runner // runs the parts of attack jobs
	drainTimeout time.Duration  // how long a draining worker waits to be released
	drain        chan struct{}  // closed by Drain
	drainOnce    sync.Once
	stalls       stallDetector // for the liveness check

	prepared      [numPreparedSources][]*mppb.Prepared // readiness for each need, by reporting component; guarded by session.mu
	pendingSwitch atomic.Pointer[Switch]               // set if the worker drains to change its arithmetic

	fixed         *fixedView // nil in a cluster
	benchmarkView *viewRun   // nil before Join
}

// New creates a worker and opens its port. A standalone worker also builds its model and optimizer,
// from Spec.Resume or Spec.Init if set. The caller must close the worker.
func New(ctx context.Context, c Config) (*Worker, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	w := &Worker{Config: c, drainTimeout: defaultDrainTimeout, drain: make(chan struct{})}
	setUp := w.setUpCluster
	if c.isStandalone() {
		setUp = w.setUpStandalone
	}
	if err := setUp(ctx); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// startEngine fills in the fields of c that are common to all workers, and creates the engine.
func (w *Worker) startEngine(c engineConfig) {
	c.device = w.Device
	c.data = w.Data
	c.allReduce = w.AllReduce
	c.version = w.Version
	c.kernels = ops.FixedKernels()
	c.log = w.Logger
	c.injectedFault = w.Fault
	if !c.standalone && !w.LocalPaths { // mp train would wait forever for another worker.
		c.declineJob = w.declineJob
	}
	c.spool = newSpool(cmp.Or(w.Scratch, w.Directory))
	var background context.Context
	background, w.cancelSaves = context.WithCancel(context.Background())
	w.engine = newEngine(background, c)
}

// Run trains until no work remains. It may be called only once.
//
// A standalone worker returns its job's result. If ctx is canceled first, it saves the state
// between two steps and returns ErrStopped.
//
// In a cluster, results go to the coordinator. Run returns ErrDrained after Drain, ErrRefused if
// the worker is rejected, or a *Switch if the process must restart with another arithmetic. If ctx
// is canceled, it stops immediately, as if the process had been killed.
func (w *Worker) Run(ctx context.Context) (Result, error) {
	if w.isStandalone() {
		return w.finishStandalone(ctx, w.engine.run(ctx))
	}
	defer context.AfterFunc(ctx, w.cancelSaves)()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	if w.OnJoin != nil {
		joined := w.session.connected
		running.Go(func() {
			select {
			case <-joined:
				w.OnJoin()
			case <-ctx.Done():
			}
		})
	}
	engineDone := make(chan error, 1)
	sessionDone := make(chan error, 1)
	running.Go(func() { engineDone <- w.engine.run(ctx) })
	running.Go(func() { sessionDone <- w.session.run(ctx) })
	running.Go(func() { w.library.Run(ctx) })
	running.Go(func() { w.engine.watchDisk(ctx) })
	err := w.supervise(ctx, engineDone, sessionDone)
	if to := w.pendingSwitch.Load(); to != nil && errors.Is(err, ErrDrained) {
		err = errors.Join(to, err)
	}
	return Result{}, err
}

// Close frees the worker's tensors and closes its port. The caller still owns the device and the
// packs.
func (w *Worker) Close() {
	if v := w.benchmarkView; v != nil && v.group != nil {
		_ = v.group.Close() // No operation is running.
		v.nccl.close()
	}
	if w.engine != nil {
		w.cancelSaves()
		w.engine.close()
		if !w.isStandalone() {
			w.closeSink(w.engine.events)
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

// discardSink discards events.
type discardSink struct{}

func (discardSink) Emit(metrics.Event) {}
