package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"mp/attack/remote"
	"mp/internal/badinput"
	"mp/internal/transfer"
	"mp/job"
	"mp/metrics"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/worker/packs"
)

// ErrDrained is returned by Run after Drain: the worker's shards were reassigned, or the state was saved.
var ErrDrained = errors.New("drained")

// errUnsaved is returned instead if the training state could be neither handed over nor saved.
var errUnsaved = errors.New("stopped without saving a checkpoint; the job resumes from its previous one, unless other workers have its state")

// ErrRefused is wrapped by Run's error when the coordinator rejects the worker for its version or device. A retry does not help; the
// text says what to change.
var ErrRefused = badinput.New("refused by the coordinator")

// Timeouts of a draining worker, which exits within ten seconds unless the cluster is saving the job.
const (
	drainPatience = 8 * time.Second // to be released, and for progress of a checkpoint upload
	lastMoment    = time.Second     // to report a failure
	awayPatience  = 5 * time.Second // without a coordinator: NATS may be down too, and the last metrics also have a timeout
)

// setUpCluster builds the session and the engine, and starts serving peers.
func (w *Worker) setUpCluster(context.Context) (err error) {
	w.leader, err = client.NewClient(client.ClientConfig{Addresses: w.Coordinators, Token: w.Token, Dial: w.towards(trust.Coordinator), Logger: w.Logger})
	if err != nil {
		return fmt.Errorf("run worker: %w: %w", job.ErrConfig, err)
	}
	if w.server, err = listen(w.ClusterConfig); err != nil {
		return err
	}
	s := newSession(w.leader, w.hello(), w.Logger)
	if who := w.Trust; who != nil {
		s.shutOut = func(r *mppb.RevokeReply) { who.Revoked.Set(client.Revocations(r)) }
	}
	w.session, w.server.peerKey, s.probe = s, s.peerKey, w.serveProbe
	cache := cmp.Or(w.Cache, &packs.Cache{Dir: filepath.Join(w.Scratch, "datasets")})
	w.library = packs.NewLibrary(packs.Config{Peers: w.packPeers(w.leader, w.server), Cache: cache, Catalog: w.Catalog, Source: w.Source, LocalOnly: w.LocalPaths, Logger: w.Logger}, packs.Dataset{Train: w.Train, Val: w.Val, Extra: w.Extra}, w.answers(fromLibrary))
	s.need, s.switchTo, s.newCluster = w.need, w.switchTo, func() { w.attacks.Need(nil) }
	w.startEngine(engineConfig{
		library: w.library, control: s, ring: rings{w.server, s.failAfter}, sources: w.server, checkpoints: remoteStore{w.leader, w.Scratch, s.passOf, w.LocalPaths}, sink: w.nextSink,
	})
	w.attacks = remote.NewRunner(remote.RunnerConfig{Device: w.Device, Client: w.leader, Version: w.Version, Pass: s.pass, Progress: s.progressed, Report: w.answers(fromAttacks), Logger: w.Logger})
	images := packs.NewServer(w.Train, w.Val, w.Extra)
	images.Dir = cache.Dir
	mppb.RegisterImagesServer(w.server.server, images)
	w.server.serve(w.engine.states)
	return nil
}

// Drain makes a cluster's worker leave gracefully: it trains until the coordinator has reassigned its shards, and Run returns ErrDrained. It does
// not block, and may be called more than once.
func (w *Worker) Drain() { w.once.Do(func() { close(w.drain) }) }

// Ready returns nil while the worker has a session with the leader, and otherwise the reason.
func (w *Worker) Ready() error {
	switch s := w.session; {
	case s.me() == 0:
		return errors.New("the worker has not registered with a coordinator yet")
	case !s.belongs():
		return errors.New("the worker has no connection to the leader")
	}
	return nil
}

// supervise blocks until the engine fails (trained), the session ends (left) or a drain times out.
func (w *Worker) supervise(ctx context.Context, trained, left <-chan error) error {
	s, drain, since := w.session, w.drain, time.Now()
	var timeout <-chan time.Time
	for {
		select {
		case err := <-left:
			if errors.Is(err, ErrDrained) {
				w.finishUpload(ctx)
			}
			return exitReason(ctx, err)
		case err := <-trained:
			if trained = nil; err == nil { // the session has ended, and has the reason
				continue
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
			within, cancel := context.WithTimeout(ctx, lastMoment)
			s.reportFailure(within, err)
			cancel()
			return fmt.Errorf("run worker %s: %w", w.Name, err)
		case <-drain:
			drain, since = nil, time.Now()
			if s.me() == 0 {
				return fmt.Errorf("stopped before joining a cluster: %w", ErrDrained)
			}
			if !s.belongs() { // the leader may be changing, and this may be the only worker with the state
				w.patience = min(w.patience, awayPatience)
			}
			s.post(func(st *mppb.Status) { st.Leaving = true })
			timeout = time.After(w.patience / 8)
		case <-timeout:
			failure := w.engine.saver.failure()
			if s.saves() && failure == nil { // the leader releases this worker if saving stalls
				since = time.Now()
			}
			switch {
			case time.Since(since) < w.patience:
			case !s.unsaved():
				return fmt.Errorf("no coordinator released this worker within %s: %w", w.patience, ErrDrained)
			default:
				return fmt.Errorf("%w: %w", cmp.Or(failure, fmt.Errorf("no coordinator released this worker within %s", w.patience)), errUnsaved)
			}
			timeout = time.After(w.patience / 8)
		}
	}
}

// finishUpload waits for a checkpoint in transit for as long as it makes progress.
func (w *Worker) finishUpload(ctx context.Context) {
	ctx, cancel := transfer.WithIdleTimeout(ctx, w.patience)
	defer cancel()
	if err := w.engine.saver.flush(ctx); err != nil {
		w.Logger.Warn("left before a checkpoint was uploaded", "reason", err)
	}
}

// exitReason maps the end of a session to Run's error.
func exitReason(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, errFinished):
		return nil
	case errors.Is(err, ErrDrained), errors.Is(err, errUnsaved), errors.Is(err, ErrRefused):
		return err
	case errors.Is(err, client.ErrForeign):
		return fmt.Errorf("%w: %w", job.ErrConfig, err)
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return fmt.Errorf("connect to the cluster: %w", err)
}

func (w *Worker) hello() *mppb.Hello {
	return &mppb.Hello{
		Protocol: mppb.Protocol, Version: w.Version, Host: w.Host, Machine: w.Machine, Device: w.DeviceName, DeviceUuid: w.Device.UUID(),
		Address: w.server.address, Token: w.Token, Pid: uint32(os.Getpid()), Name: w.Name, Arithmetic: w.Device.Arithmetic(),
		Cudnn: w.Device.Libraries().CuDNN, Cublas: w.Device.Libraries().CuBLAS,
		Processor: string(w.Processor), Cores: uint32(w.Cores), MachineCores: uint32(w.MachineCores),
		Data: (&packs.Dataset{Train: w.Train, Val: w.Val, Extra: w.Extra}).Describe(), Prepares: true, Arithmetics: w.Arithmetics, TestVector: w.TestVectors[w.Device.Arithmetic()],
	}
}

// nextSink closes the previous job's sink and returns this job's.
func (w *Worker) nextSink(job string, previous metrics.Sink) metrics.Sink {
	w.closeSink(previous)
	if w.Sinks == nil {
		return nowhereSink{}
	}
	sink, err := w.Sinks(w.session.natsURL(), job, w.session.me())
	if err != nil {
		w.Logger.Warn("metrics of this worker are not recorded", "job", job, "reason", err)
		return nowhereSink{}
	}
	return sink
}
