package method

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/internal/splitmix"
	"mp/model"
	"mp/model/optim"
	"mp/ops"
)

// Config is what a method runs with. The caller owns the models.
type Config struct {
	Net, Teacher Network
	EMA          *optim.EMA    // of Net; required if the method uses it
	Scaler       *optim.Scaler // nil unless DType is float16
	DType        ops.DType     // of the networks' activations; the method's own operations use at least float32
	ChannelsLast bool
	BatchSize    int    // over all shards
	OnProgress   func() // called before each network call
}

// Runner computes a method's loss on one device. It may be used only on that device's thread.
type Runner struct {
	Config

	method  *Method
	state   *State
	program *model.CompiledProgram

	featureCounts map[*model.Model]int                         // see checkFeatures
	wrapVictim    func(*model.Model, model.Mode) attack.Victim // Victims.Wrap; nil in training
}

// NewRunner prepares the method of state for s's device. The caller must call Free, also if s has failed.
func NewRunner(s *ops.Scope, state *State, c Config) *Runner {
	r := &Runner{Config: c, method: state.method, state: state, program: state.method.program.Compile(s)}
	s.Fail(r.checkFeatures())
	return r
}

// Free releases the method's constants.
func (r *Runner) Free() { r.program.Free() }

// Inputs are a shard's tensors. Everything that differs between steps is among them, so a CUDA graph can capture Run.
type Inputs struct {
	Views    []torch.Tensor // Method.Views of [N C S S], with pixels in [0, 1]; float32 or float64
	Labels   torch.Tensor   // int64 [N]
	Targets  torch.Tensor   // [N K]; undefined: the labels
	Position torch.Tensor   // [3]: progress, step and epoch
	Keys     torch.Tensor   // int64 [Streams*N], from Method.Keys
	Rows     torch.Tensor   // float32 [N*RowWidth], from State.ReadRows

	Smoothing    float64 // label smoothing of Targets
	IsValidation bool    // every call of the network is in evaluation mode
}

// Outputs are the results of Run.
type Outputs struct {
	Loss       torch.Tensor // the mean over the shard, with its autograd graph
	Logits     torch.Tensor // [N K], for the training accuracy
	Statistics torch.Tensor // the network's running statistics after the shard
	Rows       torch.Tensor // float32 [N RowWidth], for State.StoreRows; undefined if the width is 0
}

// Streams returns the number of random keys that the method needs per sample.
func (m *Method) Streams() int { return len(m.streams) }

// Keys derives the keys [Streams N] of the method's random numbers from those of the samples.
func (m *Method) Keys(samples []uint64) []uint64 {
	keys := make([]uint64, 0, len(m.streams)*len(samples))
	for _, stream := range m.streams {
		for _, key := range samples {
			keys = append(keys, splitmix.Mix(^key+(stream+1)*splitmix.Gamma)) // inverted, because layers draw from the key's own stream
		}
	}
	return keys
}

// Run computes a shard's loss, and writes what it adds to the scalars and tables to sums [State.SumsLen]. It changes
// neither the networks nor the state. s owns the outputs. Canceling ctx fails s at the next network call.
func (r *Runner) Run(ctx context.Context, s *ops.Scope, in Inputs, sums torch.Tensor) Outputs {
	return r.start(s, &run{ctx: ctx, in: in, sums: sums})
}

// dryRunMemoryLimit is the memory, in bytes, that a method's own operations may use for two images.
const dryRunMemoryLimit = 2 << 30

// DryRun runs the method on two blank images of the given shape [C S S], without networks and gradients. It fails if
// shapes are inconsistent or memory use is excessive. It does nothing on a GPU.
func (r *Runner) DryRun(s *ops.Scope, shape ...int64) {
	if s.Err() != nil || !s.Device().IsCPU() {
		return
	}
	defer ops.LimitMemory(dryRunMemoryLimit)()
	const n = 2
	c := s.Child()
	defer c.Close()
	in := Inputs{
		Views:  slices.Repeat([]torch.Tensor{c.Zeros(ops.Float32, append([]int64{n}, shape...)...)}, r.method.Views),
		Labels: c.Zeros(ops.Int64, n), Position: c.Zeros(ops.Float64, 3),
		Keys: c.Zeros(ops.Int64, n*int64(r.method.Streams())), Rows: c.Zeros(ops.Float32, n*int64(r.method.RowWidth())),
	}
	threat := attack.FunctionInput{Clean: in.Views[0], Adversarial: c.Leaf(in.Views[0]), Targets: in.Labels}
	r.start(c, &run{in: in, attack: threat, sums: c.Zeros(ops.Float32, int64(r.state.SumsLen())), isDryRun: true})
	if err := c.Err(); err != nil { // Not wrapped: running out of memory here is the method's fault.
		s.Fail(fmt.Errorf("%w: %s fails on images of shape %v: %v", r.method.errInvalid(), r.method.Name, shape, err))
	}
}

// run is the state of one Run.
type run struct {
	*Runner
	ctx      context.Context
	scope    *ops.Scope // owns what outlives a node
	in       Inputs
	sums     torch.Tensor
	out      Outputs
	samples  int64
	dtype    ops.DType // of the method's own operations
	isDryRun bool

	attack attack.FunctionInput // the further inputs of an attack or a loss
	output torch.Tensor         // its result

	features      map[int]torch.Tensor            // by network call, until its opFeatures
	perturbations map[int][]torch.Tensor          // the results of opAscend, by node
	views         map[torch.Tensor][]torch.Tensor // see viewsOf
	stored        []torch.Tensor                  // by field of Method.rows: [N width]
}

func (r *Runner) start(s *ops.Scope, current *run) Outputs {
	if s.Err() != nil {
		return Outputs{}
	}
	images := current.in.Views[0]
	current.Runner = r
	current.scope = s
	current.samples = images.Shape()[0]
	current.dtype = images.Dtype()
	current.perturbations = map[int][]torch.Tensor{}
	current.views = map[torch.Tensor][]torch.Tensor{}
	current.stored = make([]torch.Tensor, len(r.method.rows))
	current.out.Statistics = r.Net.Model.Buffers.Buffer()
	current.features = map[int]torch.Tensor{}
	if r.method.hasThirdDerivatives {
		s.AllowThirdDerivatives()
	}
	r.program.Run(s, images, current)
	if len(current.stored) > 0 {
		current.out.Rows = s.Concat(1, current.stored...)
	}
	return current.out
}

// NeedsGrad implements model.ProgramHost.
func (r *run) NeedsGrad(i int) bool {
	op := r.method.program.Nodes[i].Op
	return r.method.uses[i] != 0 || op == opGrad || op == opAscend || op == r.method.lastOp()
}

// Call implements model.ProgramHost. Read has checked the types of the arguments.
func (r *run) Call(s *ops.Scope, i int, value func(int) torch.Tensor) torch.Tensor {
	n := r.method.program.Nodes[i]
	var x torch.Tensor
	if len(n.Inputs) > 0 {
		x = value(n.Inputs[0])
	}
	if len(n.Inputs) > 0 && !ops.Defined(x) {
		s.Fail(fmt.Errorf("%w: %s: its argument has no value", r.method.errInvalid(), n.Op))
		return x
	}

	switch n.Op {
	case opImages:
		return r.in.Views[n.Args[0].(int64)]
	case opLabels:
		return r.in.Labels
	case opTargets:
		return r.targets(s)
	case opProgress, opStep, opEpoch:
		index := slices.Index([]string{opProgress, opStep, opEpoch}, n.Op)
		return s.To(s.Call("select.int", r.in.Position, 0, index), r.dtype)
	case opNet, opTeacher, opEMA:
		return r.callNetwork(s, i, x)
	case opFeatures:
		defer r.scope.Drop(r.features[n.Inputs[0]]) // They would keep the autograd graph of each step of an attack.
		return s.Share(r.features[n.Inputs[0]])
	case opAdversarial:
		return r.attack.Adversarial
	case opEps:
		return s.Offset(s.Zeros(r.dtype), r.attack.Eps)
	case opTargetClass:
		return r.attack.Targets
	case opOutput:
		r.finishAttack(s, x)
	case opLeaf:
		return s.Leaf(x)
	case opGrad:
		differentiable := n.Args[2] == true && r.method.uses[i] != 0
		grad := r.gradients(s, x, []torch.Tensor{value(n.Inputs[1])}, differentiable)[0]
		if r.method.Kind == Attack && !r.isDryRun {
			r.attack.RecordGradient(s, grad)
		}
		return grad
	case opAscend:
		if !r.isDryRun {
			r.perturbations[i] = r.ascend(s, x, value(n.Inputs[1]), n.Args[2] == true)
		}
	case opUniform, opNormal:
		return r.draw(s, i, x)
	case opTable:
		return r.state.readTable(s, n.Args[1].(string), s.To(x, r.dtype))
	case opRows:
		return r.readRows(s, n.Args[1].(string), s.To(x, r.dtype))
	case opStore:
		k := findField(r.method.rows, n.Args[1].(string))
		r.stored[k] = r.scope.Share(s.Reshape(s.To(x, ops.Float32), r.samples, int64(r.method.rows[k].width)))
	case opLog:
		r.state.scalars[findField(r.method.scalars, n.Args[1].(string))].writeSums(s, r.sums, x, s.Offset(s.Zeros(ops.Float64, r.samples, 1), 1))
	case opMeanByClass:
		r.state.tables[findField(r.method.tables, n.Args[1].(string))].writeSums(s, r.sums, x, r.oneHot(s, ops.Float64))
	case opResult:
		r.finish(s, x, value(n.Inputs[1]))
	}
	return torch.Tensor{}
}

// finish records the losses [N] and the logits [N K] of the training accuracy.
func (r *run) finish(s *ops.Scope, losses, logits torch.Tensor) {
	if !ops.Defined(logits) || !slices.Equal(losses.Shape(), []int64{r.samples}) || !slices.Equal(logits.Shape(), []int64{r.samples, int64(r.state.classes)}) {
		s.Fail(fmt.Errorf("%w: it must return losses [%d] and logits [%[2]d %d]", ErrInvalid, r.samples, r.state.classes))
		return
	}
	r.out.Loss = r.scope.Share(s.Mean(losses))
	r.out.Logits = r.scope.Share(logits)
}

// oneHot returns the labels as [N K].
func (r *run) oneHot(s *ops.Scope, d ops.DType) torch.Tensor {
	classes := s.Call("arange", r.state.classes, ops.Int64, nil, s.Device())
	return s.To(s.Call("eq.Tensor", s.Reshape(r.in.Labels, -1, 1), classes), d)
}

// targets returns the soft targets [N K], smoothed as by PyTorch's cross_entropy.
func (r *run) targets(s *ops.Scope) torch.Tensor {
	t := r.in.Targets
	if !ops.Defined(t) {
		t = r.oneHot(s, r.dtype)
	}
	t = s.To(t, r.dtype)
	if r.in.Smoothing == 0 {
		return t
	}
	return s.Offset(s.Scale(t, 1-r.in.Smoothing), r.in.Smoothing/float64(r.state.classes))
}

// keysOf returns the samples' keys [N] for node i.
func (r *run) keysOf(s *ops.Scope, i int) torch.Tensor {
	return s.Narrow(r.in.Keys, 0, int64(r.method.keyRows[i])*r.samples, r.samples)
}

// draw returns the random numbers of node i in the shape of like [R*N ...]. Row r*N+n belongs to sample n, as in a
// concatenation of R copies of the shard.
func (r *run) draw(s *ops.Scope, i int, like torch.Tensor) torch.Tensor {
	sample := s.Normal
	shape := like.Shape()
	if r.method.program.Nodes[i].Op == opUniform {
		sample = s.Uniform
	}
	switch {
	case len(shape) == 0 || shape[0]%r.samples != 0:
		s.Fail(fmt.Errorf("%w: random numbers of shape %v for %d samples", r.method.errInvalid(), shape, r.samples))
		return torch.Tensor{}
	case shape[0] == r.samples:
		return sample(s.To(like, r.dtype), r.keysOf(s, i))
	}
	bySample := sample(s.Reshape(s.To(like, r.dtype), r.samples, shape[0]/r.samples, -1), r.keysOf(s, i))
	return s.Reshape(s.Permute(bySample, 1, 0, 2), shape...)
}

// readRows returns the samples' stored rows of a name, and those of initial [N ...] for samples that have none.
func (r *run) readRows(s *ops.Scope, name string, initial torch.Tensor) torch.Tensor {
	k := findField(r.method.rows, name)
	offset := 0
	for _, f := range r.method.rows[:k] {
		offset += f.width
	}
	f := r.method.rows[k]
	rows := s.Narrow(s.Reshape(r.in.Rows, r.samples, -1), 1, int64(offset), int64(f.width))
	rows = s.To(s.Reshape(rows, append([]int64{r.samples}, f.shape...)...), r.dtype)
	return s.Where(s.Call("isnan", rows), initial, rows)
}
