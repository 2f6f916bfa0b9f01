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
	"mp/internal/transfer"
	"mp/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// RunnerConfig is what a worker lends to attack jobs. All fields are required, and no function may block.
type RunnerConfig struct {
	Device   *ops.Device
	Client   *client.Client // of the coordinators
	Version  string         // of the program
	Pass     func() string  // the worker's current one
	Progress func()
	Report   func([]*mppb.Prepared) // each job's part, and why it failed
	Logger   *slog.Logger
}

// Runner computes the parts that the leader assigns to a worker, one at a time, alternating with the device's other work. It is safe for
// concurrent use.
type Runner struct {
	c       RunnerConfig
	turn    chan struct{} // held by the job that has the device
	running sync.WaitGroup

	mu   sync.Mutex
	jobs map[string]*task // nil after Close
}

// task is one job's work on this worker.
type task struct {
	files    jobFiles
	networks measure.Networks
	threads  int
	stop     context.CancelFunc
	wake     chan struct{}

	// Guarded by Runner.mu.
	part    uint64 // 0: none
	ctx     context.Context
	cancel  context.CancelFunc // when part changes
	failure string
}

// NewRunner returns an idle Runner; Close it.
func NewRunner(c RunnerConfig) *Runner {
	return &Runner{c: c, turn: make(chan struct{}, 1), jobs: map[string]*task{}}
}

// Need replaces the worker's attack jobs and their parts. It does not block.
func (r *Runner) Need(needs []*mppb.Need) {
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
		if r.jobs == nil || n.Part < 0 || t != nil && t.part == uint64(n.Part) {
			continue
		}
		if t == nil {
			life, stop := context.WithCancel(context.Background())
			t = &task{files: jobFiles{r.c.Client, n.Job}, stop: stop, cancel: func() {}, wake: make(chan struct{}, 1)}
			r.jobs[n.Job] = t
			r.running.Go(func() { r.run(life, t) })
		}
		t.cancel()
		t.part = uint64(n.Part)
		t.ctx, t.cancel = context.WithCancel(context.Background())
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}
	r.report()
}

func (r *Runner) report() {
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

func (r *Runner) run(life context.Context, t *task) {
	defer r.c.Device.Do(context.Background(), func(s *ops.Scope) error {
		t.networks.Free()
		s.FreeConstants()
		return nil
	})
	for {
		select {
		case <-t.wake:
		case <-life.Done():
			return
		}
		r.mu.Lock()
		ctx, part := transfer.WithProgress(t.ctx, r.c.Progress), t.part
		r.mu.Unlock()
		if part == 0 {
			continue
		}
		if err := r.deliver(ctx, t, part); ctx.Err() == nil {
			r.c.Logger.Warn("remote attack failed", "job", t.files.job, "reason", err)
			r.mu.Lock()
			t.failure = reason(err)
			r.report()
			r.mu.Unlock()
			return
		}
	}
}

// deliver computes a part and uploads its result until the leader assigns another, since a new leader does not have it.
func (r *Runner) deliver(ctx context.Context, t *task, part uint64) (err error) {
	var out result
	out.Found, err = r.compute(ctx, t, part)
	if errors.Is(err, attack.ErrConfig) || errors.Is(err, job.ErrConfig) || errors.Is(err, model.ErrConfig) {
		out, err = result{Invalid: err.Error()}, nil
	}
	for err == nil {
		err = r.retry(ctx, func(ctx context.Context) error {
			return t.files.put(ctx, mppb.AttackFile{Part: part, Result: true}, out)
		})
		err = cmp.Or(err, sleep(ctx, time.Second))
	}
	return err
}

// retry repeats a transfer while the leader has not received the file or recorded this worker.
func (r *Runner) retry(ctx context.Context, f func(context.Context) error) error {
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := f(client.WithPass(ctx, r.c.Pass()))
		if code := status.Code(err); code != codes.NotFound && code != codes.PermissionDenied || sleep(ctx, pause) != nil {
			return err
		}
	}
}

func (r *Runner) compute(ctx context.Context, t *task, part uint64) (found measure.Found, err error) {
	if t.threads == 0 {
		if err := r.load(ctx, t); err != nil {
			return found, err
		}
	}
	var p measure.Part
	if err := r.retry(ctx, func(ctx context.Context) error { return t.files.get(ctx, mppb.AttackFile{Part: part}, &p) }); err != nil {
		return found, err
	}
	if err := checkPart(p, len(t.networks.Models)); err != nil {
		return found, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	err = r.onDevice(ctx, t.threads, func(s *ops.Scope, yield func()) (err error) {
		t.networks.Look = func() { r.c.Progress(); yield() }
		found, err = t.networks.Attack(ctx, s, p.Order, p.Batch, p.Pictures)
		return err
	})
	return found, err
}

// load builds the job's networks.
func (r *Runner) load(ctx context.Context, t *task) error {
	var c setup
	if err := r.retry(ctx, func(ctx context.Context) error { return t.files.get(ctx, mppb.AttackFile{}, &c) }); err != nil {
		return err
	}
	switch n := len(c.Networks); {
	case c.Version != r.c.Version:
		return fmt.Errorf("%w: a worker runs mp %s and you are mp %s: use the same on both sides", job.ErrConfig, r.c.Version, c.Version)
	case n < 1 || n > 2 || c.Threads < 1 || c.Threads > 4096:
		return fmt.Errorf("%w: a remote attack needs one or two networks and 1 to 4096 threads, not %d and %d", job.ErrConfig, n, c.Threads)
	}
	return r.onDevice(ctx, c.Threads, func(s *ops.Scope, _ func()) error {
		t.networks.Free() // of an attempt that failed
		t.networks = measure.Networks{Precision: c.Precision}
		if err := buildModels(s, &t.networks, c.Networks); err != nil {
			return err
		}
		t.threads = c.Threads
		r.c.Logger.Info("remote attack started", "job", t.files.job, "networks", len(c.Networks), "threads", c.Threads, "precision", c.Precision)
		return nil
	})
}

func (r *Runner) onDevice(ctx context.Context, threads int, f func(*ops.Scope, func()) error) error {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
		return r.c.Device.DoYielding(ctx, threads, f)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func buildModels(s *ops.Scope, n *measure.Networks, all []weights) error {
	for _, w := range all {
		var m *model.Model
		var err error
		source := network.Network{Arch: w.Arch, Arrays: w.Arrays}
		if w.Graph != "" {
			source.Graph, err = model.ReadGraph(w.Graph)
		}
		if err = cmp.Or(err, measure.CheckPrecision(n.Precision)); err == nil {
			m, err = source.Build(s, measure.ModelOptions(n.Precision))
		}
		if err != nil {
			return fmt.Errorf("build the network: %w", err)
		}
		n.Models = append(n.Models, m)
	}
	return nil
}
