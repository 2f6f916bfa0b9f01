// Package optim implements SGD, AdamW and Muon on flat buffers, an exponential moving average (EMA)
// of the weights, loss scaling and learning rate schedules. It depends on ops, and must never
// import models, data or workers. The element-wise formulas are in ops/csrc/update.h.
//
// Start reading at Optimizer, then EMA and Schedule.
package optim

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/badinput"
	"mp/ops"
)

// ErrConfig is wrapped by errors that a retry cannot fix: invalid settings, or the state of another
// optimizer or model.
var ErrConfig = badinput.New("invalid optimizer configuration")

// Kinds of optimizer.
const (
	SGD   = "sgd"
	AdamW = "adamw"
	Muon  = "muon"
)

// Config holds an optimizer's hyperparameters. The learning rate is passed to each Step instead.
type Config struct {
	Kind        string  // SGD, AdamW or Muon
	Momentum    float64 // SGD, Muon: momentum factor, in [0, 1)
	Nesterov    bool    // SGD, Muon: Nesterov momentum (Sutskever et al., 2013)
	Beta1       float64 // AdamW: decay of the first moment, in [0, 1)
	Beta2       float64 // AdamW: decay of the second moment, in [0, 1)
	Eps         float64 // AdamW: added to the square root of the second moment; positive
	WeightDecay float64 // SGD: L2 penalty added to the gradient; AdamW, Muon: decoupled, times the learning rate

	// Muon orthogonalises the updates of the parameters that Matrix selects, if they have at least
	// two rows and columns. The others use SGD with AuxFactor times the learning rate.
	Matrix     func(name string) bool
	Iterations int     // Newton-Schulz iterations
	AuxFactor  float64 // Muon: learning rate multiplier of the parameters that use SGD
	Tuned      bool    // Muon: use custom CPU kernels for matrix products, which are faster and round differently

	// Factor returns a parameter's learning rate multiplier; nil means 1 for all.
	Factor func(name string) float64
}

// DefaultConfig returns PyTorch's defaults for AdamW and the course's momentum of 0.9 for SGD,
// without weight decay.
func DefaultConfig(kind string) Config {
	return Config{Kind: kind, Momentum: .9, Beta1: .9, Beta2: .999, Eps: 1e-8, Iterations: 5, AuxFactor: 1}
}

// Validate returns an error for the first invalid setting.
func (c Config) Validate() error {
	isFraction := func(x float64) bool { return x >= 0 && x < 1 }
	validMuon := c.Iterations >= 1 && c.AuxFactor > 0
	validBetas := isFraction(c.Beta1) && isFraction(c.Beta2)
	switch {
	case c.Kind != SGD && c.Kind != AdamW && c.Kind != Muon:
		return fmt.Errorf("optimizer %q: choose %s, %s or %s: %w", c.Kind, SGD, AdamW, Muon, ErrConfig)
	case c.Kind == Muon && !validMuon:
		return fmt.Errorf("optimizer %s: iterations %d and factor %g must be positive: %w", c.Kind, c.Iterations, c.AuxFactor, ErrConfig)
	case c.Kind != AdamW && !isFraction(c.Momentum):
		return fmt.Errorf("optimizer %s: momentum %g is not in [0, 1): %w", c.Kind, c.Momentum, ErrConfig)
	case c.Kind != AdamW && c.Nesterov && c.Momentum == 0:
		return fmt.Errorf("optimizer %s: Nesterov requires momentum above 0: %w", c.Kind, ErrConfig)
	case c.Kind == AdamW && !validBetas:
		return fmt.Errorf("optimizer %s: betas %g and %g are not in [0, 1): %w", c.Kind, c.Beta1, c.Beta2, ErrConfig)
	case c.Kind == AdamW && !(c.Eps > 0):
		return fmt.Errorf("optimizer %s: eps %g is not above 0: %w", c.Kind, c.Eps, ErrConfig)
	case !(c.WeightDecay >= 0):
		return fmt.Errorf("optimizer %s: weight decay %g is below 0: %w", c.Kind, c.WeightDecay, ErrConfig)
	}
	return nil
}

// Optimizer updates the parameters of one model as torch.optim.SGD (dampening 0), AdamW and Muon
// do. It may be used only on its device's thread.
type Optimizer struct {
	config       Config
	params       *ops.Flat
	decay        torch.Tensor // the weight decay of each parameter, one value per 16 elements
	firstMoment  *ops.Flat    // SGD, Muon: momentum; AdamW: first moment
	secondMoment *ops.Flat    // AdamW: second moment; else nil
	muon         *muon        // nil for the other kinds
	groups       []paramGroup // parameter ranges by learning rate factor
	steps        int          // number of updates so far; in this package, a step is one update, not one batch
}

// New returns an optimizer for params, which the caller still owns. decay selects the parameters
// with weight decay; nil means all. The caller must call Free.
func New(s *ops.Scope, c Config, params *ops.Flat, decay func(name string) bool) (*Optimizer, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	o := &Optimizer{config: c, params: params, groups: paramGroups(params, c.Factor)}
	if err := o.allocate(s, decay); err != nil {
		o.Free()
		return nil, fmt.Errorf("create optimizer %s: %w", c.Kind, err)
	}
	return o, nil
}

// allocate creates the optimizer's state buffers and its table of weight decay values.
func (o *Optimizer) allocate(s *ops.Scope, decay func(name string) bool) (err error) {
	if o.config.Kind == Muon {
		o.muon = newMuon(s, o.config, o.params)
	}
	// PerBlock repeats each parameter's value for every 16 of its elements; these are not the
	// all-reduce's blocks.
	o.decay = s.Release(o.params.PerBlock(s, func(name string) float64 {
		switch {
		case decay != nil && !decay(name):
			return 0
		case o.muon != nil: // cancels the AuxFactor by which Step multiplies the learning rate
			return o.config.WeightDecay / o.config.AuxFactor
		}
		return o.config.WeightDecay
	}))
	if o.firstMoment, err = o.params.ZerosLike(s); err != nil {
		return err
	}
	if o.config.Kind == AdamW {
		o.secondMoment, err = o.params.ZerosLike(s)
	}
	return errors.Join(err, s.Err())
}

// Free releases the optimizer's buffers.
func (o *Optimizer) Free() {
	ops.Free(o.decay)
	o.muon.free()
	o.decay = torch.Tensor{}
	o.muon = nil
	for _, f := range []*ops.Flat{o.firstMoment, o.secondMoment} {
		if f != nil {
			f.Free()
		}
	}
}

// Update holds the arguments of one optimizer step.
type Update struct {
	LR       float64      // learning rate
	Momentum float64      // SGD: overrides Config.Momentum unless it is 0
	Scale    float64      // multiplies the gradient: 1/n for a sum of n means
	Norm     torch.Tensor // Euclidean norm of the gradient as passed to Step, before Scale and Scaler apply; undefined: no clipping
	MaxNorm  float64      // clips the scaled gradient's norm, as torch.nn.utils.clip_grad_norm_; needs Norm
	EMA      *EMA         // updated in the same pass over memory; may be nil
	StopFlag torch.Tensor // device-side flag that skips the update (see ops.UpdateBuffers), or undefined
	// Scaler, if not nil, unscales the gradient and skips the step on overflow. It needs Norm, and
	// treats a MaxNorm of 0 as no clipping.
	Scaler *Scaler
	// Buffers is the model's batch norm running statistics, and Statistics is their new
	// values. Step copies Statistics to Buffers, unless the Scaler skips the step. Both may be
	// undefined.
	Buffers, Statistics torch.Tensor
}

// Step updates the parameters with the gradient grads, which is not modified. grads is a vector with the length
// and layout of the parameters' flat buffer, as ops.Flat.Gather fills it. Step also updates the running
// statistics, the EMA and the loss scale, if u has them.
func (o *Optimizer) Step(s *ops.Scope, grads torch.Tensor, u Update) {
	if s.Err() != nil {
		return
	}
	if o.muon != nil {
		c := s.Child()
		o.muon.updateMomentum(c, o.updateRule(u, 0), o.updateBuffers(grads, u))
		grads = o.muon.orthogonalizeAll(c)
		c.Close()
	}
	o.apply(s, grads, u)
}

// updateBuffers returns the tensors of an update with the gradient grads.
func (o *Optimizer) updateBuffers(grads torch.Tensor, u Update) ops.UpdateBuffers {
	flats := ops.UpdateBuffers{
		Weights: o.params.Buffer(), Grads: grads, Decay: o.decay, First: o.firstMoment.Buffer(),
		Norm: u.Norm, StopFlag: u.StopFlag,
	}
	if o.config.Kind == AdamW {
		flats.Second = o.secondMoment.Buffer()
	}
	if u.EMA != nil {
		flats.EMA = u.EMA.params.Buffer()
	}
	return flats
}

// apply is the element-wise part of a step. For Muon, grads is the update direction, which it overwrites.
func (o *Optimizer) apply(s *ops.Scope, grads torch.Tensor, u Update) {
	flats := o.updateBuffers(grads, u)
	emaWeight := 0.0
	if u.EMA != nil {
		emaWeight = u.EMA.updateWeight(o.steps)
	}
	if o.muon != nil {
		flats.First = grads
	}
	c := s.Child()
	for _, g := range o.groups {
		rule := o.updateRule(u, u.LR*g.factor)
		if o.muon != nil { // plain gradient descent along the direction
			// All parameters get AuxFactor here. The orthogonalised directions were divided by it,
			// so it affects only the others.
			rule = ops.UpdateRule{LR: rule.LR * o.config.AuxFactor, Scale: 1, MaxNorm: math.Inf(1), SkipNorm: rule.SkipNorm}
		}
		rule.EMAWeight = emaWeight
		c.Update(rule, g.narrow(c, flats))
	}
	updateStatistics(c, u, emaWeight)
	if u.Scaler != nil {
		u.Scaler.update(c, u.Norm)
	}
	c.Close()
	if s.Err() == nil {
		o.steps++
	}
}

// updateStatistics sets the running statistics and updates their EMA.
func updateStatistics(s *ops.Scope, u Update, emaWeight float64) {
	if u.EMA != nil && u.EMA.config.CopyStatistics {
		emaWeight = 1
	}
	if ops.Defined(u.Buffers) {
		if u.Scaler != nil { // the device skips both after an overflow
			flats := ops.UpdateBuffers{Weights: u.Buffers, Grads: u.Statistics, Norm: u.Norm, StopFlag: u.StopFlag}
			if u.EMA != nil {
				flats.EMA = u.EMA.Statistics()
			}
			// Assign makes the kernel copy Grads to Weights.
			s.Update(ops.UpdateRule{Assign: true, EMAWeight: emaWeight, SkipNorm: overflowNorm}, flats)
			return
		}
		s.CopyInto(u.Buffers, u.Statistics)
	}
	if u.EMA != nil {
		u.EMA.updateBuffers(s, emaWeight)
	}
}

// updateRule returns the element-wise update rule of the next step for learning rate lr.
func (o *Optimizer) updateRule(u Update, lr float64) ops.UpdateRule {
	r := ops.UpdateRule{
		Nesterov: o.config.Nesterov, LR: lr, Beta1: cmp.Or(u.Momentum, o.config.Momentum),
		Scale: u.Scale, MaxNorm: u.MaxNorm,
	}
	if u.Scaler != nil {
		// The device skips the update if the gradient's norm reaches SkipNorm, which indicates an
		// overflow.
		r.Scale = u.Scale / u.Scaler.Scale()
		r.MaxNorm = cmp.Or(u.MaxNorm, math.Inf(1))
		r.SkipNorm = overflowNorm
	}
	if o.config.Kind == AdamW {
		t := float64(o.steps + 1)
		r.Adam = true
		r.Nesterov = false
		r.Beta1 = o.config.Beta1
		r.Beta2 = o.config.Beta2
		r.Eps = o.config.Eps
		r.LR = lr / (1 - math.Pow(o.config.Beta1, t))
		r.DecayLR = lr
		r.BiasCorrection2Sqrt = math.Sqrt(1 - math.Pow(o.config.Beta2, t))
	}
	return r
}

// UncountSteps subtracts n steps, which the device has skipped, from the step count.
func (o *Optimizer) UncountSteps(n int) { o.steps -= n }

// Reset zeroes the momentum, the moments and the step count.
func (o *Optimizer) Reset(s *ops.Scope) {
	for _, f := range o.stateBuffers() {
		f.CopyFrom(s, s.Zeros(ops.Float32, 1))
	}
	if s.Err() == nil {
		o.steps = 0
	}
}

// Steps returns the number of updates so far, including restored ones.
func (o *Optimizer) Steps() int { return o.steps }

// Tensor is a named tensor of an optimizer's state, with little-endian elements in C order.
type Tensor struct {
	Name  string
	Shape []int64
	DType ops.DType // Float32, or Int64 for the number of steps
	Data  []byte
}

// Reader copies one tensor to the host, as (*ops.Flat).ReadParam does.
type Reader func(*ops.Flat, *ops.Param) ([]byte, error)

const stepName = "step"

// Name prefixes of the state's tensors.
const (
	prefixMomentum = "momentum."
	prefixFirst    = "exp_avg."
	prefixSecond   = "exp_avg_sq."
	prefixEMA      = "ema."
)

// stateBuffers returns the optimizer's state buffers by name prefix.
func (o *Optimizer) stateBuffers() map[string]*ops.Flat {
	if o.config.Kind == AdamW {
		return map[string]*ops.Flat{prefixFirst: o.firstMoment, prefixSecond: o.secondMoment}
	}
	return map[string]*ops.Flat{prefixMomentum: o.firstMoment}
}

// State returns the state to checkpoint, sorted by name: either momentum.<param> or exp_avg.<param>
// and exp_avg_sq.<param>, and the scalar step.
func (o *Optimizer) State(read Reader) ([]Tensor, error) {
	out := []Tensor{{Name: stepName, DType: ops.Int64, Data: binary.LittleEndian.AppendUint64(nil, uint64(o.steps))}}
	for prefix, f := range o.stateBuffers() {
		part, err := readTensors(prefix, f, read)
		if err != nil {
			return nil, fmt.Errorf("read state of optimizer %s: %w", o.config.Kind, err)
		}
		out = append(out, part...)
	}
	sortByName(out)
	return out, nil
}

// Restore loads the result of State, or PyTorch's state with the same names, in any order. It
// ignores other tensors. For SGD and Muon, which do not depend on it, step may be missing and then
// starts at 0.
//
// After an error the optimizer is unchanged, unless s has failed, in which case it is unusable.
func (o *Optimizer) Restore(s *ops.Scope, state []Tensor) error {
	byName := indexByName(state)
	steps := 0
	switch step, ok := byName[stepName]; {
	case ok && step.DType == ops.Int64 && len(step.Data) == 8:
		steps = int(binary.LittleEndian.Uint64(step.Data))
	case ok:
		return fmt.Errorf("restore optimizer %s: %s is not an int64 scalar: %w", o.config.Kind, stepName, ErrConfig)
	case o.config.Kind == AdamW:
		return fmt.Errorf("restore optimizer %s: the state has no %s: %w", o.config.Kind, stepName, ErrConfig)
	}
	for prefix, f := range o.stateBuffers() {
		if err := checkTensors(prefix, f, byName); err != nil {
			return fmt.Errorf("restore optimizer %s: %w; was the state written by another optimizer or model?", o.config.Kind, err)
		}
	}
	for prefix, f := range o.stateBuffers() {
		loadTensors(s, prefix, f, byName)
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("restore optimizer %s: %w", o.config.Kind, err)
	}
	o.steps = steps
	return nil
}

// readTensors reads every tensor of f and names it prefix + its name.
func readTensors(prefix string, f *ops.Flat, read Reader) ([]Tensor, error) {
	var out []Tensor
	for _, p := range f.Params() {
		data, err := read(f, p)
		if err != nil {
			return nil, err
		}
		out = append(out, Tensor{Name: prefix + p.Name, Shape: p.Shape, DType: ops.Float32, Data: data})
	}
	return out, nil
}

func indexByName(state []Tensor) map[string]Tensor {
	m := make(map[string]Tensor, len(state))
	for _, t := range state {
		m[t.Name] = t
	}
	return m
}

// checkTensors returns an error for the first tensor of f that state lacks or has in another shape.
func checkTensors(prefix string, f *ops.Flat, state map[string]Tensor) error {
	for _, p := range f.Params() {
		t, ok := state[prefix+p.Name]
		switch {
		case !ok:
			return fmt.Errorf("the state has no %s%s: %w", prefix, p.Name, ErrConfig)
		case t.DType != ops.Float32 || !slices.Equal(t.Shape, p.Shape) || int64(len(t.Data)) != 4*ops.Numel(p.Shape):
			return fmt.Errorf("%s has shape %v, dtype %d and %d bytes, want float32 %v: %w",
				t.Name, t.Shape, t.DType, len(t.Data), p.Shape, ErrConfig)
		}
	}
	return nil
}

func loadTensors(s *ops.Scope, prefix string, f *ops.Flat, state map[string]Tensor) {
	for _, p := range f.Params() {
		f.WriteParam(s, p, state[prefix+p.Name].Data)
	}
}

func sortByName(state []Tensor) {
	slices.SortFunc(state, func(a, b Tensor) int {
		if a.Name < b.Name {
			return -1
		}
		return 1
	})
}
