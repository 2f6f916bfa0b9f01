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
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker/packs"
)

// This file runs a worker in a cluster. Such a worker has a session (its stream to the leader), an
// engine (the training loop, which executes views), a library (which downloads and opens the datasets
// of upcoming jobs), a runner of attack jobs, and a gRPC server for other workers.

// ErrDrained is returned by Run after Drain, once the worker's shards have been reassigned or the
// state has been saved.
var ErrDrained = errors.New("drained")

// errUnsaved replaces ErrDrained if the training state could be neither transferred nor saved.
var errUnsaved = errors.New("stopped without saving a checkpoint; the job resumes from its previous one, unless other workers have its state")

// ErrRefused is wrapped by Run's error when the coordinator rejects the worker's version or device.
// A retry does not help; the message describes the fix.
var ErrRefused = badinput.New("refused by the coordinator")

// Timeouts of a draining worker, which exits within ten seconds unless the cluster is saving the job.
const (
	defaultDrainTimeout      = 8 * time.Second // for the coordinator to let the worker go, and for progress of a checkpoint upload
	failureReportTimeout     = time.Second     // for reporting a failure
	disconnectedDrainTimeout = 5 * time.Second // shorter: NATS may be down too, and flushing the metrics adds a timeout
)

// setUpCluster creates the worker's components, connects their callbacks, and starts serving other
// workers.
func (w *Worker) setUpCluster(context.Context) (err error) {
	w.leader, err = client.NewClient(client.ClientConfig{
		Addresses: w.Coordinators, Token: w.Token, Version: w.Version, Dial: w.dialerFor(trust.Coordinator), Logger: w.Logger,
	})
	if err != nil {
		return fmt.Errorf("run worker: %w: %w", job.ErrConfig, err)
	}
	if w.server, err = newPeerServer(w.ClusterConfig); err != nil {
		return err
	}
	s := newSession(w.leader, w.newHello(), w.Logger)
	// The leader sends the list of revoked TLS certificates.
	if identity := w.Trust; identity != nil {
		s.onRevoked = func(r *mppb.RevokeReply) { identity.Revoked.Set(client.RevocationsFromProto(r)) }
	}
	// The peer key is the secret with which workers authenticate each other. A probe is a link or
	// speed measurement for `mp doctor`.
	w.session = s
	w.server.peerKey = s.peerKey
	s.runDoctorProbe = w.serveProbe
	cache := cmp.Or(w.Cache, &packs.Cache{Dir: filepath.Join(w.Scratch, "datasets")})
	w.library = packs.NewLibrary(packs.Config{
		Peers: w.packPeers(w.leader, w.server), Cache: cache, Catalog: w.Catalog, Source: w.Source, LocalOnly: w.LocalPaths, Logger: w.Logger,
	}, w.Data, w.preparedSetter(fromLibrary))
	// The leader may announce upcoming jobs, request another arithmetic, or turn out to have lost
	// or restored its state, which cancels the attack jobs.
	s.onNeeds = w.handleNeeds
	s.onSwitch = w.switchArithmetic
	s.onNewCluster = func() { w.attacks.SetAssignments(nil) }
	downloads := newDownloads(w.Scratch)
	// Groups are gRPC rings, and checkpoints are stored on the coordinators.
	w.startEngine(engineConfig{
		library: w.library, control: s, groups: ringFactory{w.server, s.peerTimeout}, peers: w.server,
		checkpoints: remoteStore{w.leader, w.Scratch, s.credentialFor, w.LocalPaths, downloads}, downloads: downloads, newSink: w.nextSink,
	})
	w.attacks = remote.NewRunner(remote.RunnerConfig{
		Device: w.Device, Client: w.leader, Version: w.Version, Credential: s.credential,
		OnProgress: s.reportProgress, Report: w.preparedSetter(fromAttacks), Logger: w.Logger,
	})
	// Serve this worker's packs, and copies of its training state (snapshots), to other workers.
	images := packs.NewServer(w.Data.Packs()...)
	images.Dir = cache.Dir
	mppb.RegisterImagesServer(w.server.server, images)
	w.server.serve(w.engine.snapshots)
	return nil
}

// Drain makes the worker leave its cluster gracefully: it trains until the coordinator has
// reassigned its shards, and then Run returns ErrDrained. Drain does not block, and may be called
// more than once.
func (w *Worker) Drain() { w.drainOnce.Do(func() { close(w.drain) }) }

// Ready is the readiness check. It fails unless the worker has a session with the leader.
func (w *Worker) Ready() error {
	switch s := w.session; {
	case s.workerID() == 0:
		return errors.New("the worker has not registered with a coordinator yet")
	case !s.isConnected():
		return errors.New("the worker has no connection to the leader")
	}
	return nil
}

// supervise blocks until the engine fails, the session ends or a drain times out, and returns Run's
// error. It reports a drain request or an engine failure to the leader. If the leader ends the
// session to complete a drain, supervise first waits for a running checkpoint upload.
func (w *Worker) supervise(ctx context.Context, engineDone, sessionDone <-chan error) error {
	s := w.session
	drain := w.drain
	since := time.Now()
	var timeout <-chan time.Time
	for {
		select {
		case err := <-sessionDone:
			if errors.Is(err, ErrDrained) {
				w.finishUpload(ctx)
			}
			return exitReason(ctx, err)
		case err := <-engineDone:
			engineDone = nil
			if err == nil { // The session has ended, and sessionDone delivers the reason.
				continue
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
			reportCtx, cancel := context.WithTimeout(ctx, failureReportTimeout)
			s.reportFailure(reportCtx, err)
			cancel()
			return fmt.Errorf("run worker %q: %w", w.Name, err)
		case <-drain:
			drain = nil
			since = time.Now()
			if s.workerID() == 0 {
				return fmt.Errorf("stopped before joining a cluster: %w", ErrDrained)
			}
			if !s.isConnected() { // The leader may be changing, and this may be the only worker with the state.
				w.drainTimeout = min(w.drainTimeout, disconnectedDrainTimeout)
			}
			s.updateStatus(func(st *mppb.Status) { st.Leaving = true })
			timeout = time.After(w.drainTimeout / 8)
		case <-timeout:
			failure := w.engine.saver.lastError()
			if s.isSaveRequested() && failure == nil { // The leader releases this worker if saving stalls.
				since = time.Now()
			}
			if time.Since(since) >= w.drainTimeout {
				return w.drainTimeoutError(failure)
			}
			timeout = time.After(w.drainTimeout / 8)
		}
	}
}

// ReportFailure tells the coordinator why this worker is about to exit, and blocks until it has
// received that or ctx is done. It does not use the device. The worker must be in a cluster.
func (w *Worker) ReportFailure(ctx context.Context, cause error) {
	w.session.reportFailure(ctx, cause)
}

// drainTimeoutError returns Run's error after a drain timed out. saveErr is the last checkpoint's error, or nil.
func (w *Worker) drainTimeoutError(saveErr error) error {
	timeout := fmt.Errorf("no coordinator released this worker within %s", w.drainTimeout)
	if !w.session.hasUnsavedSteps() {
		return fmt.Errorf("%w: %w", timeout, ErrDrained)
	}
	return fmt.Errorf("%w: %w", cmp.Or(saveErr, timeout), errUnsaved)
}

// finishUpload waits for a running checkpoint upload for as long as it makes progress.
func (w *Worker) finishUpload(ctx context.Context) {
	ctx, cancel := transfer.WithIdleTimeout(ctx, w.drainTimeout)
	defer cancel()
	if err := w.engine.saver.flush(ctx); err != nil {
		w.Logger.Warn("left before a checkpoint was uploaded", "reason", err)
	}
}

// exitReason maps the error that ended the session to Run's error. It returns nil for errFinished,
// which means that the cluster has no more work.
func exitReason(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, errFinished):
		return nil
	case errors.Is(err, ErrDrained), errors.Is(err, errUnsaved), errors.Is(err, ErrRefused):
		return err
	case errors.Is(err, client.ErrNotCoordinator):
		return fmt.Errorf("%w: %w", job.ErrConfig, err)
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return fmt.Errorf("connect to the cluster: %w", err)
}

// newHello returns the message with which the worker registers.
func (w *Worker) newHello() *mppb.Hello {
	uuid := w.Device.UUID()
	if w.SharesGPU && uuid != "" { // The coordinator admits one worker per UUID.
		uuid += "/" + w.Name
	}
	return &mppb.Hello{
		Protocol: mppb.Protocol, Version: w.Version, Host: w.Host, Machine: w.Machine, Device: w.DeviceName, DeviceUuid: uuid,
		Address: w.server.address, Token: w.Token, Pid: uint32(os.Getpid()), Name: w.Name, Arithmetic: w.Device.Arithmetic(),
		Cudnn: w.Device.Libraries().CuDNN, Cublas: w.Device.Libraries().CuBLAS, Libtorch: w.Device.Libraries().Libtorch,
		Processor: string(w.Processor), Cores: uint32(w.Cores), MachineCores: uint32(w.MachineCores),
		JobKey: w.JobKey, ThenShare: w.ThenShare, ExpectedWorkers: w.ExpectedWorkers,
		// Prepares declares that this worker can prefetch datasets and switch its arithmetic on
		// request.
		Data: packs.Describe(w.Data), Prepares: true,
		Arithmetics: w.Arithmetics, TestVector: w.TestVectors[w.Device.Arithmetic()],
	}
}

// nextSink closes the previous job's event sink and returns this job's. If none is configured or it
// cannot be created, the result discards events.
func (w *Worker) nextSink(job string, previous metrics.Sink) metrics.Sink {
	w.closeSink(previous)
	if w.Sinks == nil {
		return discardSink{}
	}
	sink, err := w.Sinks(w.session.natsURL(), job, w.session.workerID())
	if err != nil {
		w.Logger.Warn("metrics of this worker are not recorded", "job", job, "reason", err)
		return discardSink{}
	}
	return sink
}
