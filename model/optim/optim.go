// Package optim updates the weights: SGD, AdamW and Muon on flat buffers, the average of the weights, and the schedule of the
// learning rate. It imports ops and nothing else of the module; it must never know models, data or other workers. The
// arithmetic of one element is in ops/csrc/update.h.
//
// Start reading at Optimizer, then Average and Schedule.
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

// ErrConfig is wrapped by every error that another try does not cure: impossible settings, the state of another optimizer
// or model.
var ErrConfig = badinput.New("invalid optimizer configuration")

// Kinds of optimizer.
const (
	SGD   = "sgd"
	AdamW = "adamw"
	Muon  = "muon"
)

// Config says how weights move. The learning rate is not in it: every step is given its own.
type Config struct {
	Kind        string  // SGD, AdamW or Muon
	Momentum    float64 // SGD, Muon: share of the last step that the next one keeps, in [0, 1)
	Nesterov    bool    // SGD, Muon: look ahead along the momentum (Sutskever et al., 2013)
	Beta1       float64 // AdamW: memory of the first moment, in [0, 1)
	Beta2       float64 // AdamW: memory of the second moment, in [0, 1)
	Eps         float64 // AdamW: added to the root of the second moment, above 0
	WeightDecay float64 // SGD: added to the gradient as WeightDecay * weight; AdamW, Muon: taken from the weight, times the rate

	// Muon orthogonalises the steps of the parameters that Matrix selects, if they have at least two rows and columns. The others use SGD
	// with AuxFactor times the learning rate.
	Matrix     func(name string) bool
	Iterations int // of Newton-Schulz
	AuxFactor  float64
	Tuned      bool // multiply by ops.BatchProduct on a CPU, which is faster and rounds differently

	// Factor is by what a step's learning rate is multiplied for a parameter; nil: 1 for all.
	Factor func(name string) float64
}

// DefaultConfig returns PyTorch's defaults for AdamW, and for SGD the reference's momentum 0.9; no weight decay.
func DefaultConfig(kind string) Config {
	return Config{Kind: kind, Momentum: .9, Beta1: .9, Beta2: .999, Eps: 1e-8, Iterations: 5, AuxFactor: 1}
}

// Validate reports the first setting that cannot be.
func (c Config) Validate() error {
	share := func(x float64) bool { return x >= 0 && x < 1 }
	switch {
	case c.Kind != SGD && c.Kind != AdamW && c.Kind != Muon:
		return fmt.Errorf("optimizer %q: choose %s, %s or %s: %w", c.Kind, SGD, AdamW, Muon, ErrConfig)
	case c.Kind == Muon && (c.Iterations < 1 || !(c.AuxFactor > 0)):
		return fmt.Errorf("optimizer %s: iterations %d and factor %g must be positive: %w", c.Kind, c.Iterations, c.AuxFactor, ErrConfig)
	case c.Kind != AdamW && !share(c.Momentum):
		return fmt.Errorf("optimizer %s: momentum %g is not in [0, 1): %w", c.Kind, c.Momentum, ErrConfig)
	case c.Kind != AdamW && c.Nesterov && c.Momentum == 0:
		return fmt.Errorf("optimizer %s: Nesterov requires momentum above 0: %w", c.Kind, ErrConfig)
	case c.Kind == AdamW && (!share(c.Beta1) || !share(c.Beta2)):
		return fmt.Errorf("optimizer %s: betas %g and %g are not in [0, 1): %w", c.Kind, c.Beta1, c.Beta2, ErrConfig)
	case c.Kind == AdamW && !(c.Eps > 0):
		return fmt.Errorf("optimizer %s: eps %g is not above 0: %w", c.Kind, c.Eps, ErrConfig)
	case !(c.WeightDecay >= 0):
		return fmt.Errorf("optimizer %s: weight decay %g is below 0: %w", c.Kind, c.WeightDecay, ErrConfig)
	}
	return nil
}

// Optimizer moves the parameters of one model as torch.optim.SGD (dampening 0), AdamW and Muon do. It belongs to the
// goroutine of its device.
type Optimizer struct {
	config Config
	params *ops.Flat
	decay  torch.Tensor // [Len/16], the weight decay of each parameter
	first  *ops.Flat    // SGD, Muon: momentum; AdamW: first moment
	second *ops.Flat    // AdamW: second moment; else nil
	muon   *muon        // nil for the other kinds
	groups []group      // parameters by their rate
	steps  int          // updates done
}

// New makes the optimizer of params, which stay the caller's; decay says which parameters weight decay applies to, nil
// means all. Free it.
func New(s *ops.Scope, c Config, params *ops.Flat, decay func(name string) bool) (*Optimizer, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	o := &Optimizer{config: c, params: params, groups: groupsOf(params, c.Factor)}
	if err := o.allocate(s, decay); err != nil {
		o.Free()
		return nil, fmt.Errorf("create optimizer %s: %w", c.Kind, err)
	}
	return o, nil
}

func (o *Optimizer) allocate(s *ops.Scope, decay func(name string) bool) (err error) {
	if o.config.Kind == Muon {
		o.muon = newMuon(s, o.config, o.params)
	}
	o.decay = s.Release(o.params.Spread(s, func(name string) float64 {
		switch {
		case decay != nil && !decay(name):
			return 0
		case o.muon != nil: // its rate includes the factor
			return o.config.WeightDecay / o.config.AuxFactor
		}
		return o.config.WeightDecay
	}))
	if o.first, err = o.params.Like(s); err != nil {
		return err
	}
	if o.config.Kind == AdamW {
		o.second, err = o.params.Like(s)
	}
	return errors.Join(err, s.Err())
}

// Free releases the optimizer's buffers.
func (o *Optimizer) Free() {
	ops.Free(o.decay)
	o.muon.free()
	o.decay, o.muon = torch.Tensor{}, nil
	for _, f := range []*ops.Flat{o.first, o.second} {
		if f != nil {
			f.Free()
		}
	}
}

// Update is one step.
type Update struct {
	Rate     float64      // learning rate
	Momentum float64      // SGD: in place of the configuration's; 0: that
	Scale    float64      // factor of the gradient: 1/n where it is a sum of n means
	Norm     torch.Tensor // the gradient's norm before scaling, from Scope.Norm; undefined: no clipping
	MaxNorm  float64      // with a Norm: limit of the scaled gradient's norm, as torch.nn.utils.clip_grad_norm_
	Average  *Average     // moves with the weights in the same pass over memory; nil for none
	Stopped  torch.Tensor // a report by which the device may leave the parameters as they are (ops.Flats); undefined: it moves them
	// Scaler unscales the gradient and skips the step if it overflowed; nil for none. It needs a Norm, and takes MaxNorm 0 as no clipping.
	Scaler *Scaler
	// Buffers, the model's running statistics, become Statistics unless the Scaler skips the step. Both may be undefined.
	Buffers, Statistics torch.Tensor
}

// Step moves the parameters by their gradient grads [Len], laid out as they are (ops.Flat.Gather), which stays as it is.
func (o *Optimizer) Step(s *ops.Scope, grads torch.Tensor, u Update) {
	if s.Err() != nil {
		return
	}
	flats := ops.Flats{Weights: o.params.Buffer(), Grads: grads, Decay: o.decay, First: o.first.Buffer(), Norm: u.Norm, Stopped: u.Stopped}
	if o.config.Kind == AdamW {
		flats.Second = o.second.Buffer()
	}
	follow := 0.0
	if u.Average != nil {
		follow = u.Average.follow(o.steps)
		flats.Average = u.Average.params.Buffer()
	}
	c := s.Child()
	if o.muon != nil {
		flats = o.muon.direct(c, o.rule(u, 0), flats)
	}
	for _, g := range o.groups {
		rule := o.rule(u, u.Rate*g.factor)
		if o.muon != nil { // plain gradient descent along the direction
			rule = ops.Rule{Rate: rule.Rate * o.config.AuxFactor, Scale: 1, MaxNorm: math.Inf(1), SkipNorm: rule.SkipNorm}
		}
		rule.Follow = follow
		c.Update(rule, g.of(c, flats))
	}
	moveStatistics(c, u, follow)
	if u.Scaler != nil {
		u.Scaler.update(c, u.Norm)
	}
	c.Close()
	if s.Err() == nil {
		o.steps++
	}
}

// moveStatistics sets the running statistics and moves their average.
func moveStatistics(s *ops.Scope, u Update, follow float64) {
	if u.Average != nil && u.Average.config.CopyStatistics {
		follow = 1
	}
	switch {
	case !ops.Defined(u.Buffers):
	case u.Scaler != nil:
		flats := ops.Flats{Weights: u.Buffers, Grads: u.Statistics, Norm: u.Norm, Stopped: u.Stopped}
		if u.Average != nil {
			flats.Average = u.Average.Statistics()
		}
		s.Update(ops.Rule{Assign: true, Follow: follow, SkipNorm: overflowNorm}, flats)
		return
	default:
		s.CopyInto(u.Buffers, u.Statistics)
	}
	if u.Average != nil {
		u.Average.moveBuffers(s, follow)
	}
}

// rule is how the next step moves an element by a rate.
func (o *Optimizer) rule(u Update, rate float64) ops.Rule {
	r := ops.Rule{Nesterov: o.config.Nesterov, Rate: rate, Beta1: cmp.Or(u.Momentum, o.config.Momentum), Scale: u.Scale, MaxNorm: u.MaxNorm}
	if u.Scaler != nil {
		r.Scale, r.MaxNorm, r.SkipNorm = u.Scale/u.Scaler.Scale(), cmp.Or(u.MaxNorm, math.Inf(1)), overflowNorm
	}
	if o.config.Kind == AdamW {
		t := float64(o.steps + 1)
		r.Adam, r.Nesterov = true, false
		r.Beta1, r.Beta2, r.Eps = o.config.Beta1, o.config.Beta2, o.config.Eps
		r.Rate, r.DecayRate = rate/(1-math.Pow(o.config.Beta1, t)), rate
		r.Root = math.Sqrt(1 - math.Pow(o.config.Beta2, t))
	}
	return r
}

// TakeBack uncounts the last n steps, which the device has skipped.
func (o *Optimizer) TakeBack(n int) { o.steps -= n }

// Reset forgets all updates: momentum and moments are zero, and the steps count from 0 again.
func (o *Optimizer) Reset(s *ops.Scope) {
	for _, f := range o.parts() {
		f.CopyFrom(s, s.Zeros(ops.Float32, 1))
	}
	if s.Err() == nil {
		o.steps = 0
	}
}

// Steps returns how many updates have been done, those before a Restore included.
func (o *Optimizer) Steps() int { return o.steps }

// Tensor is one named tensor of a state: little-endian elements in C order.
type Tensor struct {
	Name  string
	Shape []int64
	DType ops.DType // Float32, or Int64 for the number of steps
	Data  []byte
}

// Reader copies one tensor to the host, as (*ops.Flat).ReadParam does.
type Reader func(*ops.Flat, *ops.Param) ([]byte, error)

const stepName = "step"

// prefixes of the names of the state's tensors.
const (
	prefixMomentum = "momentum."
	prefixFirst    = "exp_avg."
	prefixSecond   = "exp_avg_sq."
	prefixAverage  = "ema."
)

func (o *Optimizer) parts() map[string]*ops.Flat {
	if o.config.Kind == AdamW {
		return map[string]*ops.Flat{prefixFirst: o.first, prefixSecond: o.second}
	}
	return map[string]*ops.Flat{prefixMomentum: o.first}
}

// State returns what a checkpoint needs to go on, in name order: momentum.<param>, or exp_avg.<param> and
// exp_avg_sq.<param>; and step, a scalar.
func (o *Optimizer) State(read Reader) ([]Tensor, error) {
	out := []Tensor{{Name: stepName, DType: ops.Int64, Data: binary.LittleEndian.AppendUint64(nil, uint64(o.steps))}}
	for prefix, f := range o.parts() {
		part, err := dump(prefix, f, read)
		if err != nil {
			return nil, fmt.Errorf("read state of optimizer %s: %w", o.config.Kind, err)
		}
		out = append(out, part...)
	}
	sortByName(out)
	return out, nil
}

// Restore sets the state from State's result, or from a PyTorch checkpoint's under the same names, in any order. Other names
// are left alone. step may be missing for SGD and Muon, which do not depend on it; then it counts from 0. On an error the optimizer
// is as it was, or unusable if s failed.
func (o *Optimizer) Restore(s *ops.Scope, state []Tensor) error {
	byName := index(state)
	steps := 0
	switch step, ok := byName[stepName]; {
	case ok && step.DType == ops.Int64 && len(step.Data) == 8:
		steps = int(binary.LittleEndian.Uint64(step.Data))
	case ok:
		return fmt.Errorf("restore optimizer %s: %s is not an int64 scalar: %w", o.config.Kind, stepName, ErrConfig)
	case o.config.Kind == AdamW:
		return fmt.Errorf("restore optimizer %s: the state has no %s: %w", o.config.Kind, stepName, ErrConfig)
	}
	for prefix, f := range o.parts() {
		if err := fits(prefix, f, byName); err != nil {
			return fmt.Errorf("restore optimizer %s: %w; was the state written by another optimizer or model?", o.config.Kind, err)
		}
	}
	for prefix, f := range o.parts() {
		load(s, prefix, f, byName)
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("restore optimizer %s: %w", o.config.Kind, err)
	}
	o.steps = steps
	return nil
}

// dump reads every tensor of f under prefix + its name.
func dump(prefix string, f *ops.Flat, read Reader) ([]Tensor, error) {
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

func index(state []Tensor) map[string]Tensor {
	m := make(map[string]Tensor, len(state))
	for _, t := range state {
		m[t.Name] = t
	}
	return m
}

// fits reports the first tensor of f that the state lacks or has in another shape.
func fits(prefix string, f *ops.Flat, state map[string]Tensor) error {
	for _, p := range f.Params() {
		t, ok := state[prefix+p.Name]
		switch {
		case !ok:
			return fmt.Errorf("the state has no %s%s: %w", prefix, p.Name, ErrConfig)
		case t.DType != ops.Float32 || !slices.Equal(t.Shape, p.Shape) || int64(len(t.Data)) != 4*ops.Numel(p.Shape):
			return fmt.Errorf("%s has shape %v, dtype %d and %d bytes, want float32 %v: %w", t.Name, t.Shape, t.DType, len(t.Data), p.Shape, ErrConfig)
		}
	}
	return nil
}

func load(s *ops.Scope, prefix string, f *ops.Flat, state map[string]Tensor) {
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
