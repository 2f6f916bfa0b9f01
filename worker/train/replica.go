package train

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/checkpoint"
	"mp/data"
	"mp/data/input"
	"mp/data/pack"
	"mp/job"
	"mp/metrics"
	"mp/metrics/score"
	"mp/model"
	"mp/model/optim"
	"mp/ops"
)

// ReplicaConfig is what a replica is made of.
type ReplicaConfig struct {
	Spec       job.Spec
	Device     *ops.Device
	OnDevice   bool // vectors are the device's alone, as on a GPU
	Float64    bool // for comparisons with PyTorch; such a replica has no Shard, Commit or Snapshot
	Train, Val *pack.Pack
	Extra      *pack.Pack       // of --extra-data; nil: none
	Directory  string           // of the run: where --resume is the run's own
	Spool      checkpoint.Spool // for snapshots and the best weights; New sets its Reserve
	// Input returns the path on this machine of a file that Spec.Init or Spec.Resume names. Nil: that is the path.
	Input func(ctx context.Context, name string) (string, error)
	// Tell is for sentences about how the run begins; beat for signs that work goes on: one a shard, and one for each turn
	// of a loop within a shard.
	Tell func(topic, text string, warning bool)
	Beat func()
}

// Replica is the state of one job on one device: weights, running statistics, optimizer, average, and how far it is. All
// replicas of a job that are at the same position hold the same bits. It is for one goroutine.
type Replica struct {
	ReplicaConfig
	Sizes     job.Sizes
	InputSpec input.Spec // of the model, at the size of validation
	sizedHere bool       // the job was submitted without its data, so its input is not printed yet
	Schedule  optim.Schedule
	Sampler   *data.Sampler
	Model     *model.Model
	optimizer *optim.Optimizer
	average   *optim.Average // of the weights, nil where the job has none
	scaler    *optim.Scaler  // nil unless the job trains in fp16
	Layout    layout

	resident []ops.RecordsKey // of the packs that the device keeps for this replica

	classWeights []float32 // in the loss, by class; nil: all the same

	features map[int][]float32 // of the linear probe's shards that are computed, by their first row

	Adversary *adversary   // nil: images are not attacked
	signs     []int32      // of the perturbation of the batch under way: see replay.go
	Held      []int32      // training images that are held out, for the watchdog, ascending; nil: none
	unmoved   torch.Tensor // the weights while they are perturbed; undefined before the first time

	weightsMoved, statisticsMoved bool // by the shard under way: see restore

	Before    torch.Tensor    // the model's buffers before the step
	Sum       *Vector         // what the group adds up in a step
	Shards    map[int]*Vector // finished shards of the next update
	spare     []*Vector
	integers  []int32      // see Integers
	freeRooms func()       // frees what is page-locked
	returning *Returning   // the sum that comes back to the device, or nil
	computed  []shardInfo  // shards of the next update, by their places in the report
	report    torch.Tensor // float64 [reportShards + ops.TallySize * shards]
	marks     *ops.Marks   // of the last eager backward pass
	graph     stepGraph
	ahead     ahead

	Whole      bool           // holds a state: first values, a checkpoint's, or a peer's
	Touched    bool           // weights are not the first values
	Moved      bool           // it went on since it began
	began      string         // CRC-64 of the state that it began with; empty: not computed yet
	From       *metrics.State // the checkpoint that it was resumed from, as the job that wrote it counted; nil: none
	FromUpdate int            // At.Done after that resume, which differs from From.Update if the batches changed
	At         Position
	Norm       float64      // of the last step's gradient before clipping, see GradientNorm
	norm       *ops.Reading // the same on its way here; nil: Norm has it
	Best       Best         // of all validations so far
	Last       score.Tally  // of the last validation
	Watched    Watched      // of the same, on the images held out
	Epochs     []LedgerEntry
}

// Position is how far a run is. Positions are ordered: an epoch's validation comes after its last update, and replays of a
// batch after that.
type Position struct {
	Done      int `json:"done"`      // batches done, each with one update or, in free adversarial training, with several
	Validated int `json:"validated"` // epochs done, validation included
	Replay    int `json:"replay"`    // updates done with the batch under way
}

func (p Position) Before(o Position) bool {
	return slices.Compare([]int{p.Done, p.Validated, p.Replay}, []int{o.Done, o.Validated, o.Replay}) < 0
}

// Best is the validation that the best checkpoint is of.
type Best struct {
	score.Score
	Epoch   int                 // epochs completed then; 0: none yet
	Update  int                 // updates done then
	Weights []checkpoint.Tensor // what was validated; nil where that is in a checkpoint this replica started from
}

// checkpointsPerWeight bounds the size of a checkpoint and a best checkpoint, in units of the weights: the model, two moments, the EMA
// and the best weights twice.
const checkpointsPerWeight = 6

// build makes everything that lives on the device.
func (r *Replica) build(s *ops.Scope) error {
	s.TF32(r.Spec.Precision == job.TF32)
	options, err := ModelOptions(r.Spec, len(r.Train.Classes()))
	if err != nil {
		return err
	}
	if r.Float64 {
		options.DType = ops.Float64
	}
	if r.Model, err = model.New(s, r.Spec.Model, options); err != nil {
		return err
	}
	decays := func(name string) bool { return r.Spec.DecayAll || !r.Model.NoDecay(name) }
	if r.optimizer, err = optim.New(s, r.optimizerConfig(), r.Model.Params, decays); err != nil {
		return err
	}
	if r.Spec.EMA > 0 {
		r.average, err = optim.NewAverage(s, r.averageConfig(), r.Model.Params, r.Model.Buffers)
		if err != nil {
			return err
		}
	}
	if r.Spec.Precision == job.FP16 {
		r.scaler = optim.NewScaler(s, r.optimizer)
	}
	r.Layout = newLayout(r.Model)
	r.Spool.Reserve = checkpointsPerWeight * 4 * (r.Model.Params.Len() + r.Model.Fixed.Len())
	r.Before = s.Release(s.Call("zeros_like", r.Model.Buffers.Buffer()))
	r.allocateReport(s)
	if r.Adversary != nil {
		r.Adversary.counts = s.Release(s.Zeros(ops.Float64, 3))
	}
	return s.Err()
}

// ModelOptions is how a job's network is made for so many classes.
func ModelOptions(s job.Spec, classes int) (model.Options, error) {
	o := model.Options{Classes: classes, OwnConv: s.Conv == job.ConvOwn, ChannelsLast: s.ChannelsLast, Seed: s.Seed, FrozenStats: s.FreezeStats, NormMomentum: s.BNMomentum}
	o.LibraryLayers, o.TunedConv = s.Layers != job.LayersFused && s.Layers != job.LayersTuned, s.Layers == job.LayersTuned
	if s.Graph != "" {
		var err error
		if o.Graph, err = model.ReadGraph(s.Graph); err != nil {
			return o, fmt.Errorf("%s: %w", s.Model, err)
		}
	}
	if s.Freeze == "" {
		return o, nil
	}
	layers, head, err := model.Layered(s.Model, o)
	if err == nil {
		o.Frozen, err = s.Frozen(layers, head)
	}
	return o, err
}

// Steps is the number of batches of an epoch; total of the run.
func (r *Replica) Steps() int { return r.Sampler.Steps() }

func (r *Replica) Total() int { return r.Spec.Epochs * r.Sampler.Steps() }

// Images is the number of images of a step.
func (r *Replica) Images(step int) int { return r.Sampler.Size(step, 0, 1) }

// ValidationDue says whether the next thing to do at p is a validation.
func (r *Replica) ValidationDue(p Position) bool { return p.Done == (p.Validated+1)*r.Steps() }

// Finished says whether p, where the replica is, is the end of the run: its last epoch, or too many in a row without a better
// validation. Best is part of the state, so that all replicas end after the same update.
func (r *Replica) Finished(p Position) bool {
	return p.Validated >= r.Spec.Epochs || r.MayEnd(p) && r.hasBest() && p.Validated-r.Best.Epoch >= r.Spec.EarlyStop
}

// MayEnd says whether the run may end at p before its last epoch, which only who has the state knows.
func (r *Replica) MayEnd(p Position) bool {
	return r.Spec.EarlyStop > 0 && p.Validated > 0 && p.Replay == 0 && p.Done == p.Validated*r.Steps()
}

// Memory is what the process occupies of the device in bytes, 0 where that is unknown: a figure is no reason to stop.
func (r *Replica) Memory() int64 {
	n, err := r.Device.MemoryInUse()
	if err != nil {
		return 0
	}
	return n
}

// GradientNorm is that of the last step's gradient before clipping, 0 where it is not measured.
func (r *Replica) GradientNorm() float64 {
	_ = r.readNorm() // a failed device reports its error to the next operation
	return r.Norm
}

// Close frees the replica's tensors. Device and packs are the caller's.
func (r *Replica) Close() {
	_ = r.Device.Synchronize(context.Background()) // it may still copy from and to memory that is freed here
	r.norm.Free()
	if r.freeRooms != nil {
		r.freeRooms()
	}
	_ = r.Device.Do(context.Background(), func(s *ops.Scope) error { // a closed device has nothing left to free
		for _, key := range r.resident { // first: freeing the graph returns the allocator's cache to the driver
			s.FreeResident(key)
		}
		r.forget()
		if r.Sum != nil {
			r.spare = append(r.spare, r.Sum)
		}
		for _, v := range r.spare {
			ops.Free(v.Whole)
		}
		ops.Free(r.Before)
		r.graph.free()
		r.ahead.free()
		r.marks.Free()
		ops.Free(r.report)
		r.marks, r.report = nil, torch.Tensor{}
		ops.Free(r.unmoved)
		if r.Adversary != nil {
			ops.Free(r.Adversary.counts)
			r.Adversary.counts = torch.Tensor{}
		}
		if r.average != nil {
			r.average.Free()
		}
		if r.scaler != nil {
			r.scaler.Free()
		}
		if r.optimizer != nil {
			r.optimizer.Free()
		}
		if r.Model != nil {
			r.Model.Free()
		}
		s.FreeConstants()
		r.spare, r.Sum, r.resident = nil, nil, nil
		return nil
	})
}

// Advise says what to do about an error that a person can do something about.
func Advise(err error) error {
	if errors.Is(err, ops.ErrOutOfMemory) {
		return fmt.Errorf("%w; lower --batch-size, raise --shards (a worker computes one shard at a time), or halve activations with --precision bf16 or fp16", err)
	}
	return err
}

// Nowhere is the position of no state.
var Nowhere = Position{Done: -1, Validated: -1}

// New builds a job's model and optimizer at their first values. It holds no state yet: see begin. Close it.
func New(ctx context.Context, c ReplicaConfig) (*Replica, error) {
	r := &Replica{ReplicaConfig: c, Shards: map[int]*Vector{}}
	if err := r.network(ctx); err != nil {
		return nil, err
	}
	r.sizedHere = r.Spec.Unsized()
	r.Spec = r.Spec.ForData(c.Train.Data())
	if err := r.Spec.Validate(); err != nil {
		return nil, err
	}
	if t, v := len(c.Train.Classes()), len(c.Val.Classes()); t != v {
		return nil, fmt.Errorf("train: %s has %d classes and %s has %d; pack both from the same folder: %w",
			c.Train.Path(), t, c.Val.Path(), v, job.ErrConfig)
	}
	var err error
	if r.Sizes, err = job.ParseSizes(r.Spec.ImageSize); err != nil {
		return nil, err
	}
	packed, err := r.Spec.ForPack(c.Train.Conversion().Or(c.Val.Conversion()))
	if err != nil {
		return nil, err
	}
	if r.InputSpec = packed.Input(); r.Spec.Legacy().ValSizeFromPack {
		r.InputSpec.Size = r.Sizes.LegacyValSize(r.Val.Side())
	}
	if err = r.sample(); err != nil {
		return nil, err
	}
	if r.Schedule, err = ScheduleOf(r.Spec, r.Steps()); err != nil {
		return nil, err
	}
	if r.Adversary, err = newAdversary(r); err != nil {
		return nil, err
	}
	if err := r.Device.Do(ctx, r.build); err != nil {
		r.Close()
		return nil, Advise(err)
	}
	if err := r.keepImages(ctx); err != nil {
		r.Close()
		return nil, Advise(err)
	}
	if r.Spool.Min > 0 && 4*r.Model.Params.Len() >= r.Spool.Min {
		debug.FreeOSMemory() // the initial values passed through the Go heap
	}
	if err := r.newSum(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}
