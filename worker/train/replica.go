package train

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"mp/data/pack"
	"mp/model/gpucheck"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics/score"
)

// Config configures a Replica.
type Config struct {
	Spec job.Spec
	Data pack.Dataset
	Env  Env
}

// Env holds the resources and callbacks that the worker provides to a replica.
type Env struct {
	Device *ops.Device
	// DeviceBuffers reports whether gradient buffers are inaccessible to the host, as on a GPU.
	DeviceBuffers bool
	// Float64 selects float64 for comparisons with PyTorch. Such a replica cannot compute shards, commit or snapshot.
	Float64 bool
	RunDir  string
	// Spool stores snapshots and the best weights. New sets the disk space that it leaves free for
	// checkpoints.
	Spool checkpoint.Spool
	// LocalPath maps Spec.Init, Spec.Resume or Spec.Teacher to a path on this machine. If it is nil, they are used unchanged.
	LocalPath func(ctx context.Context, name string) (string, error)
	// Log writes a message to the run's event log.
	Log func(topic, text string, warning bool)
	// OnProgress is called in each iteration of a long loop, such as an attack, to show that the worker is not stalled.
	OnProgress func()
	// GPUChecker compares the job's networks on a GPU with the CPU. It may be nil.
	GPUChecker *gpucheck.Checker
}

// Replica trains one job on one device. All replicas of a job at the same position are
// bit-identical. Its methods are the operations that involve several of its components. Neither it
// nor they are safe for concurrent use.
type Replica struct {
	Job       *Job
	Env       *Env
	State     *State
	Stepper   *Stepper
	Validator *Validator
	Probe     *LinearProbe

	residentPacks []ops.RecordsKey // packs cached on the device for this replica
}

// New builds the job's model and optimizer with their seeded initial values. The state is not valid until Initialize or
// LoadSnapshot succeeds. The caller must close the replica.
func New(ctx context.Context, c Config) (*Replica, error) {
	env := &c.Env
	if err := loadExportedGraph(ctx, env, &c.Spec); err != nil {
		return nil, err
	}
	j, err := newJob(c)
	if err != nil {
		return nil, err
	}
	state := &State{Job: j, env: env}
	r := &Replica{
		Job: j, Env: env, State: state,
		Stepper: newStepper(state), Validator: &Validator{state: state}, Probe: &LinearProbe{state: state},
	}
	r.Validator.method = r.Stepper.runner.method
	if err := r.allocate(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// allocate creates the tensors of all components, checks the GPU, and caches the datasets on the device.
func (r *Replica) allocate(ctx context.Context) error {
	teacher, err := readTeacher(ctx, r.Env, r.Job)
	if err != nil {
		return err
	}
	err = r.Env.Device.Do(ctx, func(s *ops.Scope) error {
		if err := r.State.allocate(s); err != nil {
			return err
		}
		r.Stepper.allocate(s)
		if m := r.Stepper.runner.method; m != nil {
			return m.allocate(s, teacher)
		}
		return s.Err()
	})
	if err == nil {
		err = r.checkGPU(ctx) // before the datasets take the free memory
	}
	if err == nil {
		err = r.cachePacks(ctx)
	}
	if err != nil {
		return WithAdvice(err)
	}
	if large := r.Env.Spool.Min; large > 0 && 4*r.State.Model.Params.Len() >= large {
		debug.FreeOSMemory() // The initial values were staged on the Go heap.
	}
	return r.Stepper.Buffers.allocateSum(ctx)
}

// cachePacks copies the training and validation images to the GPU if they fit.
func (r *Replica) cachePacks(ctx context.Context) error {
	for _, p := range []*pack.Pack{r.Job.Data.Train, r.Job.Data.Val} {
		if err := p.Check(nil); err != nil {
			return err
		}
		cached, err := r.Env.Device.MakeResident(ctx, p.Hash(), p.Records())
		if cached {
			r.residentPacks = append(r.residentPacks, p.Hash())
			err = p.CheckAll(ctx) // Loaders do not verify cached records, so verify them after the copy.
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Snapshot waits for pending updates and returns a copy of the state.
func (r *Replica) Snapshot() (*Snapshot, error) {
	if err := r.Stepper.flush(); err != nil {
		return nil, err
	}
	return r.State.snapshot()
}

// LoadSnapshot replaces the state with another worker's snapshot. It discards the shards that were
// computed for the current step.
func (r *Replica) LoadSnapshot(ctx context.Context, from *Snapshot) error {
	r.Stepper.reset()
	return r.State.loadSnapshot(ctx, from)
}

// CommitValidation ends an epoch. It updates the best result, and may restore the best weights
// after catastrophic overfitting. val and heldOut are the sums over all workers, and classMetric
// is the result of ClassMetric.
func (r *Replica) CommitValidation(val score.BatchMetrics, heldOut HeldOutMetrics, classMetric float64) error {
	if err := r.Stepper.endEpoch(); err != nil {
		return err
	}
	return r.Validator.commit(val, heldOut, classMetric)
}

// MemoryInUse returns the bytes of device memory that the process uses, or 0 if that is unknown.
func (r *Replica) MemoryInUse() int64 {
	n, err := r.Env.Device.MemoryInUse()
	if err != nil {
		return 0
	}
	return n
}

// Close frees the replica's tensors. The caller still owns the device and the packs.
// Errors are ignored, because a closed device has nothing left to free.
func (r *Replica) Close() {
	_ = r.Env.Device.Synchronize(context.Background()) // Pending copies may use the host memory that is freed next.
	r.Stepper.freeHostMemory()
	_ = r.Env.Device.Do(context.Background(), func(s *ops.Scope) error {
		// Free the packs first, because freeing the CUDA graph returns the allocator's cache to the driver.
		for _, key := range r.residentPacks {
			s.FreeResident(key)
		}
		r.residentPacks = nil
		r.Stepper.free()
		r.State.free()
		s.FreeConstants()
		return nil
	})
}

// WithAdvice adds a remedy to an out-of-memory error. It returns other errors unchanged.
func WithAdvice(err error) error {
	if errors.Is(err, ops.ErrOutOfMemory) {
		return fmt.Errorf("%w; lower --batch-size, raise --shards (a worker computes one shard at a time), or halve activations with --precision bf16 or fp16", err)
	}
	return err
}
