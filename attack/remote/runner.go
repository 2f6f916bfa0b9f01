package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/attack"
	"mp/attack/measure"
	"mp/internal/ctxtime"
	"mp/internal/fastpath"
	"mp/internal/transfer"
	"mp/model"
	"mp/model/gpucheck"
	"mp/model/network"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
)

// RunnerConfig holds the worker's resources that attack jobs use. All fields are required, and no
// callback may block.
type RunnerConfig struct {
	Device     *ops.Device
	Client     *client.Client // connects to the coordinators
	Version    string         // of mp
	Credential func() string  // returns the worker's current credential
	// called on each forward pass and during transfers
	OnProgress func()
	Report     func([]*mppb.Prepared) // receives each job's current part and failure, if any
	Logger     *slog.Logger
}

// Runner computes the parts that the leader assigns to a worker. It runs one at a time and yields
// the device to other work between forward passes. It is safe for concurrent use.
type Runner struct {
	c          RunnerConfig
	deviceLock chan struct{} // held by the job that is using the device
	running    sync.WaitGroup

	mu   sync.Mutex
	jobs map[string]*runnerJob // nil after Close
}

// runnerJob is the state of one attack job on this worker.
type runnerJob struct {
	files    jobFiles
	networks measure.Networks
	// 0 until the networks are loaded
	threads int
	stop    context.CancelFunc
	wake    chan struct{} // signals a new assignment

	needsGPUCheck bool
	checkedSizes  []int    // of batches
	gpuWarnings   []string // of those checks, for every result

	// Guarded by Runner.mu.
	part    uint64 // the assigned part; 0 if none
	ctx     context.Context
	cancel  context.CancelFunc // cancels ctx when the assignment changes
	failure string
}

// NewRunner returns an idle Runner. The caller must close it.
func NewRunner(c RunnerConfig) *Runner {
	return &Runner{c: c, deviceLock: make(chan struct{}, 1), jobs: map[string]*runnerJob{}}
}

// SetAssignments replaces the worker's attack jobs and their assigned parts. It does not block.
func (r *Runner) SetAssignments(needs []*mppb.Need) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, t := range r.jobs {
		if !slices.ContainsFunc(needs, func(n *mppb.Need) bool { return n.Job == id }) {
			t.cancel()
			t.stop()
			delete(r.jobs, id)
		}
	}

	for _, n := range needs {
		t := r.jobs[n.Job]
		closed := r.jobs == nil
		unchanged := t != nil && t.part == uint64(n.Part)
		if closed || n.Part < 0 || unchanged {
			continue
		}
		if t == nil {
			jobCtx, stop := context.WithCancel(context.Background())
			t = &runnerJob{files: jobFiles{r.c.Client, n.Job}, stop: stop, cancel: func() {}, wake: make(chan struct{}, 1)}
			r.jobs[n.Job] = t
			r.running.Go(func() { r.runJob(jobCtx, t) })
		}

		t.cancel()
		t.part = uint64(n.Part)
		t.ctx, t.cancel = context.WithCancel(context.Background())
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}
	r.reportStatus()
}

// reportStatus reports the state of all jobs. r.mu must be held.
func (r *Runner) reportStatus() {
	var all []*mppb.Prepared
	for id, t := range r.jobs {
		all = append(all, &mppb.Prepared{Job: id, Part: t.part, Waiting: t.failure})
	}
	slices.SortFunc(all, func(a, b *mppb.Prepared) int { return cmp.Compare(a.Job, b.Job) })
	r.c.Report(all)
}

// Close cancels all jobs and waits until their networks are freed.
func (r *Runner) Close() {
	r.mu.Lock()
	for _, t := range r.jobs {
		t.cancel()
		t.stop()
	}
	r.jobs = nil
	r.mu.Unlock()
	r.running.Wait()
}

// runJob computes each part that is assigned to t, until one fails or jobCtx is cancelled. It
// reports a failure through RunnerConfig.Report, and frees t's networks when it returns.
func (r *Runner) runJob(jobCtx context.Context, t *runnerJob) {
	defer r.c.Device.Do(context.Background(), func(s *ops.Scope) error {
		t.networks.Free()
		s.FreeConstants()
		return nil
	})

	for {
		select {
		case <-t.wake:
		case <-jobCtx.Done():
			return
		}
		r.mu.Lock()
		ctx := transfer.WithProgress(t.ctx, r.c.OnProgress)
		part := t.part
		r.mu.Unlock()
		if part == 0 {
			continue
		}

		err := r.computeAndUpload(ctx, t, part)
		if ctx.Err() == nil {
			r.c.Logger.Warn("remote attack failed", "job", t.files.job, "reason", err)
			r.mu.Lock()
			t.failure = status.Convert(err).Message()
			r.reportStatus()
			r.mu.Unlock()
			return
		}
	}
}

// computeAndUpload computes a part and uploads its result. It repeats the upload until ctx is
// cancelled by the next assignment, because a new leader would not have the result. A configuration
// error is uploaded as the result. The returned error is never nil.
func (r *Runner) computeAndUpload(ctx context.Context, t *runnerJob, part uint64) (err error) {
	var out result
	out.Found, err = r.compute(ctx, t, part)
	if errors.Is(err, attack.ErrConfig) || errors.Is(err, job.ErrConfig) || errors.Is(err, model.ErrConfig) {
		out = result{Invalid: err.Error()}
		err = nil
	}
	for err == nil {
		err = r.retry(ctx, func(ctx context.Context) error {
			return t.files.put(ctx, mppb.AttackFile{Part: part, Result: true}, out)
		})
		err = cmp.Or(err, ctxtime.Sleep(ctx, time.Second))
	}
	return err
}

// retry repeats a transfer while the leader does not have the file or does not know this worker
// yet.
func (r *Runner) retry(ctx context.Context, f func(context.Context) error) error {
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := f(client.WithCredential(ctx, r.c.Credential()))
		code := status.Code(err)
		retryable := code == codes.NotFound || code == codes.PermissionDenied
		if !retryable || ctxtime.Sleep(ctx, pause) != nil {
			return err
		}
	}
}

// compute downloads a part and returns its result. It loads the job's networks on first use.
func (r *Runner) compute(ctx context.Context, t *runnerJob, part uint64) (res measure.Result, err error) {
	if t.threads == 0 {
		if err := r.loadNetworks(ctx, t); err != nil {
			return res, err
		}
	}
	var p measure.Part
	if err := r.retry(ctx, func(ctx context.Context) error { return t.files.get(ctx, mppb.AttackFile{Part: part}, &p) }); err != nil {
		return res, err
	}
	if err = checkPart(p, len(t.networks.Models)); err == nil && t.networks.Teacher != nil {
		err = p.Config.TeacherInput.Validate()
	}
	if err != nil {
		return res, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	if err := r.checkGPU(ctx, t, p); err != nil {
		return res, err
	}
	paths := r.c.Device.FastPaths()
	hadGraphs := paths.Enabled(fastpath.Graphs)
	err = measure.RetryIfOutOfMemory(func() error {
		return r.onDevice(ctx, t.threads, func(s *ops.Scope, yield func()) (err error) {
			t.networks.BeforeForward = func() { r.c.OnProgress(); yield() }
			res, err = t.networks.Attack(ctx, s, p.Config, p.Batch, p.Selection)
			return err
		})
	})
	res.Warnings = append(measure.RoundingWarnings(paths), t.gpuWarnings...)
	res.SkippedGPUCheck = !t.needsGPUCheck && !r.c.Device.IsCPU()
	if hadGraphs && !paths.Enabled(fastpath.Graphs) {
		r.c.Logger.Warn("remote attack continues without CUDA graphs", "job", t.files.job, "reason", paths.Reason(fastpath.Graphs))
	}
	return res, err
}

// checkGPU compares the job's networks with the CPU before its first part of each size. After an error, the leader
// excludes this worker from the job.
func (r *Runner) checkGPU(ctx context.Context, t *runnerJob, p measure.Part) error {
	if !t.needsGPUCheck || slices.Contains(t.checkedSizes, len(p.IDs)) {
		return nil
	}
	return r.onDevice(ctx, t.threads, func(s *ops.Scope, _ func()) error {
		checker := gpucheck.Checker{Version: r.c.Version, OnProgress: r.c.OnProgress}
		warnings, err := t.networks.CheckGPU(ctx, s, checker, p.Config, len(p.IDs))
		if err != nil {
			return err
		}
		t.checkedSizes = append(t.checkedSizes, len(p.IDs))
		t.gpuWarnings = append(t.gpuWarnings, warnings...)
		return nil
	})
}

// loadNetworks downloads the job's setup and builds its networks.
func (r *Runner) loadNetworks(ctx context.Context, t *runnerJob) error {
	var c setup
	if err := r.retry(ctx, func(ctx context.Context) error { return t.files.get(ctx, mppb.AttackFile{}, &c) }); err != nil {
		return err
	}
	n := len(c.Networks)
	validNetworks := n == 1 || n == 2
	validThreads := c.Threads >= 1 && c.Threads <= 4096
	if !validNetworks || !validThreads {
		return fmt.Errorf("%w: a remote attack needs one or two networks and 1 to 4096 threads, not %d and %d", job.ErrConfig, n, c.Threads)
	}
	return r.onDevice(ctx, c.Threads, func(s *ops.Scope, _ func()) error {
		t.networks.Free() // left over from a failed attempt
		t.networks = measure.Networks{Precision: c.Precision, Graphs: &measure.Graphs{OnProgress: r.c.OnProgress}}
		if err := buildModels(s, &t.networks, c); err != nil {
			return err
		}
		t.threads = c.Threads
		t.needsGPUCheck = !c.SkipGPUCheck
		r.c.Logger.Info("remote attack started",
			"job", t.files.job, "networks", len(c.Networks), "threads", c.Threads, "precision", c.Precision)
		return nil
	})
}

// onDevice runs f once no other attack job is using the device. f's second argument yields the
// device to other work.
func (r *Runner) onDevice(ctx context.Context, threads int, f func(*ops.Scope, func()) error) error {
	select {
	case r.deviceLock <- struct{}{}:
		defer func() { <-r.deviceLock }()
		return r.c.Device.DoYielding(ctx, threads, f)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// buildModels builds the networks of c and adds them to n.
func buildModels(s *ops.Scope, n *measure.Networks, c setup) (err error) {
	for _, w := range c.Networks {
		m, err := buildModel(s, w, n.Precision)
		if err != nil {
			return err
		}
		n.Models = append(n.Models, m)
	}
	if c.Teacher != nil {
		n.Teacher, err = buildModel(s, *c.Teacher, n.Precision)
	}
	return err
}

func buildModel(s *ops.Scope, w weights, precision string) (m *model.Model, err error) {
	source := network.Network{Arch: w.Arch, Arrays: w.Arrays}
	if w.Graph != "" {
		source.Graph, err = model.ReadGraph(w.Graph)
	}
	if err = cmp.Or(err, measure.CheckPrecision(precision)); err == nil {
		m, err = source.Build(s, measure.ModelOptions(precision))
	}
	if err != nil {
		return nil, fmt.Errorf("build the network: %w", err)
	}
	m.FreezeWeights()
	return m, nil
}
