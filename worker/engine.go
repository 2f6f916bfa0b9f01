package worker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"mp/allreduce"
	"mp/data/pack"
	"mp/model/gpucheck"
	"mp/model/optim"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker/packs"
	"mp/worker/train"
)

// ErrDiverged is returned when the loss or a gradient is NaN or infinite.
var ErrDiverged = errors.New("training diverged")

// errJobFailed is wrapped by errors that end the job for all workers: failures that every worker
// would get, and deliberate stops, as at the end of an mp verify rerun.
var errJobFailed = errors.New("job failed")

// Causes for the cancellation of a view's context.
var (
	errNewView = errors.New("superseded by a newer view")
	errLeft    = errors.New("the worker has left the cluster")
)

// engineConfig holds the dependencies of an engine.
type engineConfig struct {
	device        *ops.Device
	deviceBuffers bool           // forces train.Env.DeviceBuffers on a CPU, for tests
	data          pack.Dataset   // of the current job
	library       *packs.Library // provides each job's dataset; if nil, data never changes
	control       controlPlane   // delivers views and receives the worker's status
	groups        groupFactory   // forms each view's all-reduce group
	peers         peerDialer     // connects to other members to download their state
	checkpoints   checkpointStore
	downloads     *downloads // made by checkpoints; nil if it reads local files
	spool         checkpoint.Spool
	// newSink returns the sink for a job's events. It replaces previous, which may be nil.
	newSink    func(job string, previous metrics.Sink) metrics.Sink
	version    string
	allReduce  AllReduce
	kernels    allreduce.Kernels // fixed-point conversions of the all-reduce
	bucketSize int               // elements per all-reduce operation; 0 selects the default
	log        *slog.Logger
	// standalone makes a failed job or checkpoint stop the engine, because there is no coordinator to handle it.
	standalone    bool
	injectedFault *Fault // may be nil
	// declineJob leaves a job to other workers. If it is nil, a job that this worker cannot train fails.
	declineJob func(job, reason string)
}

// engine executes views one after another, for a standalone worker and in a cluster. It holds the
// state that outlives a view, above all the replica: this worker's copy of the model and training
// state. It is not safe for concurrent use.
type engine struct {
	engineConfig
	// serves copies of the state to other workers
	snapshots *stateServer
	saver     *saver
	events    metrics.Sink

	job            string
	jobView        *mppb.View     // the view for which the replica was built
	replica        *train.Replica // nil without a job
	loader         *train.ShardLoader
	lease          *packs.Lease // keeps the job's dataset in the cache; may be nil
	meter          *throughputMeter
	transfer       *stateTransfer // nil unless the state is being downloaded
	isWriter       bool           // this worker writes the checkpoints and run-wide events of the latest view
	result         *Result        // nil until the job has finished
	evalCache      evalCache      // this worker's results of the current validation, kept across views
	loggedWarnings []string       // kinds of warnings that were logged for this job

	loggedShardChanges string // by emitShardChanges, for this replica

	workload  atomic.Pointer[workload]  // of the last job, for mp doctor
	diskFault atomic.Pointer[diskError] // for which this worker is set aside; nil: none

	transportReported string        // the last message about the transport in this job
	ncclClosed        chan struct{} // closed once the last communicator is aborted; nil if there was none

	saveCtx       context.Context // outlives the view, so that a new view does not interrupt a checkpoint
	savedPos      train.Position  // of the last checkpoint that was passed to the saver
	saves         savePolicy
	savedBestStep int                // of the last best checkpoint that was passed to the saver
	saveFailures  chan saveFailure   // from the saver
	stateDigest   chan metrics.State // result of startStateDigest that has not been emitted yet; may be nil
}

// newEngine returns an engine that writes checkpoints until ctx is canceled.
func newEngine(ctx context.Context, c engineConfig) *engine {
	e := &engine{engineConfig: c, snapshots: newStateServer(), saveCtx: ctx, saveFailures: make(chan saveFailure, 1)}
	e.saver = newSaver(c.checkpoints, func(job string, err error) {
		e.reportDiskFault(err)
		select {
		case e.saveFailures <- saveFailure{job, err}:
		default:
		}
	})
	return e
}

// Shorthands for fields of the replica, which must exist.
func (e *engine) spec() *job.Spec          { return &e.replica.Job.Spec }
func (e *engine) position() train.Position { return e.replica.State.Position }
func (e *engine) buffers() *train.Buffers  { return e.replica.Stepper.Buffers }

// stepInEpoch returns the number of completed steps in the current epoch. It is 0 after an epoch's last step.
func (e *engine) stepInEpoch() int { return e.position().Step % e.replica.Job.StepsPerEpoch() }

// run executes views until the worker leaves the cluster, which returns nil, until ctx is canceled, or until an error
// that is local to this worker occurs.
func (e *engine) run(ctx context.Context) error {
	var next assignment
	for {
		if next.view == nil {
			select {
			case a, ok := <-e.control.assignments():
				if !ok {
					return nil
				}
				next = a
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		current := next
		viewCtx, cancel := context.WithCancelCause(ctx)
		successor := e.cancelOnNextView(viewCtx, cancel)
		err := e.reportViewResult(viewCtx, current, e.runView(viewCtx, current))
		if err == nil {
			e.awaitNextView(viewCtx, current)
		}
		cause := context.Cause(viewCtx)
		cancel(nil)
		next = <-successor
		switch {
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(cause, errLeft):
			return nil
		}
	}
}

// cancelOnNextView cancels a view's context when a newer view arrives or the worker leaves the cluster. The returned
// channel delivers that view, if any, and is closed once ctx is canceled.
func (e *engine) cancelOnNextView(ctx context.Context, cancel context.CancelCauseFunc) <-chan assignment {
	successor := make(chan assignment, 1)
	go func() {
		defer close(successor)
		select {
		case a, ok := <-e.control.assignments():
			if !ok {
				cancel(errLeft)
				return
			}
			successor <- a
			cancel(errNewView)
		case <-ctx.Done():
		}
	}()
	return successor
}

// awaitNextView blocks until ctx is canceled. A worker outside the view keeps its replica
// meanwhile, unless the library revokes the dataset's lease because the job has finished or the
// cache needs the space.
func (e *engine) awaitNextView(ctx context.Context, a assignment) {
	if e.lease != nil && a.rank < 0 {
		select {
		case <-e.lease.Revoked:
			e.closeJob()
		case <-ctx.Done():
		}
	}
	<-ctx.Done()
}

// runView executes one view until it completes, fails or is canceled. If this worker is a member,
// it loads the view's job and trains. A view without members pauses the job.
func (e *engine) runView(ctx context.Context, a assignment) error {
	if e.library != nil {
		e.library.SetIdle(a.rank < 0)
	}
	e.adoptShardChanges(a.view)
	if a.rank >= 0 && !e.hasJob(a.view) { // First, so that no status combines this view with another job's progress.
		e.closeJob()
	}
	e.control.updateStatus(func(s *mppb.Status) {
		s.View = a.view.Number
		s.Fault = nil
		s.Phase = mppb.Phase_READY
		s.Finished = s.Finished && a.rank < 0 // A member finishes again.
		s.StepTime = nil
		s.InboundDelay = 0
		s.ArrivalSkew = 0
		s.ImagesPerSecond = 0
	})
	if len(a.view.Members) == 0 {
		return e.savePausedJob(a.view)
	}
	if a.rank < 0 {
		return nil
	}
	if err := e.switchJob(ctx, a.view); err != nil {
		return err
	}
	v := &viewRun{engine: e, assignment: a}
	return v.run(ctx)
}

// reportViewResult reports a view's error to the coordinator, as a failure of the job or only of
// the view. After dataset corruption it also closes the job. It returns an error only if the engine
// must stop.
func (e *engine) reportViewResult(ctx context.Context, a assignment, err error) error {
	var notFinite *allreduce.NotFiniteError
	var peer *allreduce.PeerError
	groupBroken := errors.Is(err, allreduce.ErrBroken) || errors.As(err, &peer)
	interrupted := groupBroken || errors.Is(err, context.Canceled)
	superseded := ctx.Err() != nil && interrupted
	if err == nil || superseded {
		return nil
	}
	if e.dropCorruptDataset(a, err) || e.restartWithLessMemory(a, err) || e.declineIfGPUIsWrong(a, err) {
		return nil
	}
	switch {
	case e.reportDiskFault(err):
		e.sendFault(&mppb.Fault{View: a.view.Number, Kind: "disk", Text: err.Error()})
		return nil
	case errors.As(err, &notFinite):
		return e.failJob(e.divergedError(a, notFinite))
	case errors.Is(err, optim.ErrScaleCollapsed):
		return e.failJob(fmt.Errorf("%w: %w", err, ErrDiverged))
	case errors.Is(err, errJobFailed), errors.Is(err, gpucheck.ErrWrongResults):
		return e.failJob(err)
	case groupBroken:
		e.reportFault(a, err)
		return nil
	}
	return err
}

// divergedError describes a non-finite loss or gradient in the current step.
func (e *engine) divergedError(a assignment, n *allreduce.NotFiniteError) error {
	source := "the sum of all shards"
	if n.Rank >= 0 {
		source = fmt.Sprintf("shard %d", n.Shard)
		if name := a.view.Members[n.Rank].GetName(); name != "" {
			source = fmt.Sprintf("shard %d, computed by %s,", n.Shard, name)
		}
	}
	return fmt.Errorf("epoch %d, step %d: the loss or gradient of %s is NaN or infinite; lower --lr or lengthen --warmup, and continue with --resume: %w",
		e.position().Step/e.replica.Job.StepsPerEpoch()+1, e.stepInEpoch()+1, source, ErrDiverged)
}

// failJob reports that the job cannot continue. A standalone engine returns err; one in a cluster waits for another job.
func (e *engine) failJob(err error) error {
	e.control.updateStatus(func(s *mppb.Status) {
		s.Failure = err.Error()
		s.Phase = mppb.Phase_READY
	})
	e.log.Warn("job failed", "job", e.job, "reason", err)
	if e.standalone {
		return err
	}
	return nil
}

// reportFault reports that the view cannot continue, and names the suspected peer if err has one.
func (e *engine) reportFault(a assignment, err error) {
	f := &mppb.Fault{View: a.view.Number, Kind: allreduce.KindConnection, Text: err.Error()}
	if peer, ok := errors.AsType[*allreduce.PeerError](err); ok {
		f.Kind = peer.Kind
		if peer.Rank >= 0 && peer.Rank < len(a.view.Members) {
			f.Suspect = a.view.Members[peer.Rank].Worker
		}
	}
	e.sendFault(f)
}

func (e *engine) sendFault(f *mppb.Fault) {
	e.control.updateStatus(func(s *mppb.Status) {
		s.Fault = f
		s.Phase = mppb.Phase_READY
	})
	e.log.Info("the view failed", "view", f.View, "kind", f.Kind, "suspect", f.Suspect, "reason", f.Text)
}

// asJobFailure wraps err in errJobFailed, unless it concerns only this worker's device.
func asJobFailure(err error) error {
	if errors.Is(err, ops.ErrOutOfMemory) || errors.Is(err, ops.ErrDevice) || errors.Is(err, gpucheck.ErrWrongResults) {
		return err
	}
	return fmt.Errorf("%w: %w", errJobFailed, err)
}

// jobKey returns the unique ID of a view's job, or its name if it has none, as for a standalone
// worker.
func jobKey(v *mppb.View) string { return cmp.Or(v.GetJobUid(), v.GetJob()) }

// hasJob reports whether the replica was built for the job of v. A job that is restored from a backup made before its
// start resolves its automatic options and dataset again, so these are compared too.
func (e *engine) hasJob(v *mppb.View) bool {
	return isSameRun(e.jobView, v) && bytes.Equal(e.jobView.GetSpec(), v.Spec)
}

// isSameRun reports whether two views have the same job and dataset.
func isSameRun(a, b *mppb.View) bool {
	return jobKey(a) == jobKey(b) && a.GetData().GetTrainSha256() == b.GetData().GetTrainSha256()
}

// switchJob acquires the dataset and builds the replica for the job of v, unless that is the current job.
func (e *engine) switchJob(ctx context.Context, v *mppb.View) error {
	if e.replica != nil && e.hasJob(v) {
		return nil
	}
	e.closeReplica()
	e.control.updateStatus(func(s *mppb.Status) {
		s.Job = v.Job
		s.JobUid = v.JobUid
	})
	if e.library != nil {
		var err error
		if e.lease, err = e.library.Acquire(ctx, v.Job, v.Data); err != nil {
			return err
		}
		e.data = e.lease.Dataset
	}
	var spec job.Spec
	if err := json.Unmarshal(v.Spec, &spec); err != nil {
		return fmt.Errorf("read the job's specification: %w: %w", errJobFailed, err)
	}
	return e.buildReplica(ctx, v, spec)
}

// buildReplica creates the event sink and the replica of a job. The replica's state is not initialized yet.
func (e *engine) buildReplica(ctx context.Context, v *mppb.View, spec job.Spec) error {
	e.job = v.Job
	e.jobView = v
	e.events = e.newSink(v.Job, e.events)
	e.device.FastPaths().BeginJob(jobKey(v))
	e.reportFallbacks()
	if spec.Threads > 0 {
		if err := e.device.SetThreads(ctx, spec.Threads); err != nil {
			return err
		}
	}
	env := train.Env{
		Device: e.device, DeviceBuffers: e.deviceBuffers || !e.device.IsCPU(), RunDir: v.Directory, Spool: e.spool,
		OnProgress: e.control.reportProgress, GPUChecker: e.newGPUChecker(),
		LocalPath: func(ctx context.Context, name string) (string, error) { return e.checkpoints.fetchInput(ctx, v, name) },
		Log: func(topic, text string, warning bool) {
			e.emitMessage(metrics.Message{Topic: topic, Text: text, Warning: warning})
		},
	}
	r, err := train.New(ctx, train.Config{Spec: spec, Data: e.data, Env: env})
	if err == nil {
		e.replica = r
	}
	if damage := e.checkDownloads(); damage != nil {
		return damage
	}
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		return asJobFailure(err)
	}
	e.loggedWarnings = nil
	e.transportReported = ""
	e.loggedShardChanges = ""
	e.savedPos = train.NoPosition
	e.savedBestStep = 0
	e.saves = newSavePolicy(time.Now())
	e.saver.cost.Store(0)
	return nil
}

// closeJob frees the replica and releases the dataset.
func (e *engine) closeJob() {
	hadReplica := e.replica != nil
	e.closeReplica()
	if e.lease != nil {
		e.library.Release()
		e.lease = nil
		e.data = pack.Dataset{}
	}
	if hadReplica { // The next job's tensors have different sizes, so the allocator's cached memory is useless.
		ops.TrimMemory()
	}
}

// closeReplica frees the training state and clears the job's fields of the status.
func (e *engine) closeReplica() {
	if !e.standalone { // Otherwise the digest would appear in the next job's log.
		e.emitStateDigest(true)
	}
	e.loader.Close()
	if e.replica != nil {
		e.replica.Close()
	}
	e.replica = nil
	e.loader = nil
	e.meter = nil
	e.transfer = nil
	e.isWriter = false
	e.result = nil
	e.evalCache = evalCache{}
	e.snapshots.retain("", func(train.Position) bool { return false })
	e.control.updateStatus(func(s *mppb.Status) {
		s.Job = ""
		s.JobUid = ""
		s.Failure = ""
		s.Update = 0
		s.Validated = 0
		s.Ledger = nil
		s.CaughtUp = false
		s.Finished = false
		s.Outcome = nil
		s.Replica = nil
		s.ShardSeconds = 0
		s.StepSeconds = 0
		s.MemoryBytes = 0
	})
}

// close waits for background work and frees everything. Cancel the context of newEngine first.
func (e *engine) close() {
	e.saver.wait()
	if e.ncclClosed != nil {
		<-e.ncclClosed
	}
	e.closeJob()
}
