package optim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ErrScaleCollapsed is returned by Scaler.Err when gradients overflow even without loss scaling.
var ErrScaleCollapsed = errors.New("the loss scale fell below 1: the loss or its gradients are NaN or infinite in fp16")

// The defaults of torch.amp.GradScaler.
const (
	initialExponent = 16
	growthFactor    = 2.
	backoffFactor   = .5
	growthInterval  = 2000
)

// overflowNorm separates the norm of a gradient that contains ops.Overflow, a huge finite value
// that replaces NaN and infinity, from any norm that float16 can produce.
const overflowNorm = ops.Overflow / 1024

// Scaler implements dynamic loss scaling (Micikevicius et al., "Mixed Precision Training", 2018)
// with the rules of torch.amp.GradScaler. An update whose gradient overflowed is skipped and halves
// the scale, and 2000 consecutive updates without an overflow double it.
//
// An overflow is encoded in the gradient itself, as ops.Overflow, so all workers detect it in the
// norm of the same sum. The device skips the update and adjusts the scale without synchronizing.
// The host repeats that decision in Observe, which must be called before the next Optimizer.Step.
type Scaler struct {
	optimizer     *Optimizer
	exponent      int64 // the scale is 2^exponent
	growthTracker int64 // updates since the scale last changed
	skipped       int64 // skipped updates in the entire run

	// On the device, [1] each:
	scale, tracker   torch.Tensor // the scale as float32, and the growth tracker as int32
	overflowed       torch.Tensor // 1 if the last update was skipped
	nanIfCheckFailed torch.Tensor // otherwise 0; see Check
}

// NewScaler returns a loss scaler for o. The caller must call Free. Its tensors are released from s, so they
// outlive the scope.
func NewScaler(s *ops.Scope, o *Optimizer) *Scaler {
	scalar := func(d ops.DType) torch.Tensor { return s.Release(s.Zeros(d, 1)) }
	c := &Scaler{
		optimizer: o,
		scale:     scalar(ops.Float32), tracker: scalar(ops.Int32),
		overflowed: scalar(ops.Float32), nanIfCheckFailed: scalar(ops.Float32),
	}
	s.Fail(c.Restore(s, nil))
	return c
}

// Free releases the scaler's tensors.
func (c *Scaler) Free() {
	for _, t := range []torch.Tensor{c.scale, c.tracker, c.overflowed, c.nanIfCheckFailed} {
		ops.Free(t)
	}
}

// Scale returns the loss scale after the last observed update.
func (c *Scaler) Scale() float64 { return math.Ldexp(1, int(c.exponent)) }

// DeviceScale returns the loss scale after the last enqueued update, float32 [1].
func (c *Scaler) DeviceScale() torch.Tensor { return c.scale }

// Skipped returns the number of observed updates that were skipped.
func (c *Scaler) Skipped() int { return int(c.skipped) }

// Err returns ErrScaleCollapsed once an update has overflowed at scale 1.
func (c *Scaler) Err() error {
	if c.exponent < 0 {
		return ErrScaleCollapsed
	}
	return nil
}

// ResetChecks clears the effect of earlier calls of Check.
func (c *Scaler) ResetChecks(s *ops.Scope) { s.Call("zero_", c.nanIfCheckFailed) }

// Check returns a detached copy of t with NaN and infinity replaced by value. If t contains any,
// the gradient of the next Scaled loss overflows.
func (c *Scaler) Check(s *ops.Scope, t torch.Tensor, value float64) (finite torch.Tensor) {
	s.NoGrad(func() {
		s.AddInPlace(c.nanIfCheckFailed, s.Scale(s.Sum(t), 0))
		finite = s.Call("nan_to_num", t, value, value, value)
	})
	return finite
}

// Scaled returns a scalar loss times the scale.
func (c *Scaler) Scaled(s *ops.Scope, loss torch.Tensor) torch.Tensor {
	return s.Mul(loss, s.Reshape(s.Add(c.scale, c.nanIfCheckFailed)))
}

// update enqueues the adjustment of the scale after a step, given the norm of its scaled gradient.
func (c *Scaler) update(s *ops.Scope, norm torch.Tensor) {
	s.Call("ge.Scalar_out", norm, overflowNorm, c.overflowed)
	s.Call("_amp_update_scale_", c.scale, c.tracker, c.overflowed, growthFactor, backoffFactor, growthInterval)
}

// Observe updates the host's copy of the state from the norm of the last step's scaled gradient. It returns the
// unscaled norm, or 0 if the step was skipped. A skipped step is also subtracted from the optimizer's step count.
func (c *Scaler) Observe(norm float64) float64 {
	if norm >= overflowNorm {
		c.exponent--
		c.growthTracker = 0
		c.skipped++
		c.optimizer.UncountSteps(1)
		return 0
	}

	norm /= c.Scale()
	c.growthTracker++
	if c.growthTracker == growthInterval {
		c.exponent = min(c.exponent+1, maxExponent)
		c.growthTracker = 0
	}
	return norm
}

// maxExponent is the exponent of the largest power of two in float32.
const maxExponent = 127

// fields returns the scaler's state by its names in a checkpoint.
func (c *Scaler) fields() map[string]*int64 {
	return map[string]*int64{"scaler.log2_scale": &c.exponent, "scaler.growth_tracker": &c.growthTracker, "scaler.skipped": &c.skipped}
}

// State returns the state to checkpoint, sorted by name.
func (c *Scaler) State() []Tensor {
	var out []Tensor
	for name, v := range c.fields() {
		out = append(out, Tensor{Name: name, DType: ops.Int64, Data: binary.LittleEndian.AppendUint64(nil, uint64(*v))})
	}
	sortByName(out)
	return out
}

// Restore loads the result of State and ignores other tensors. If the scale is missing or has
// collapsed, it starts at the initial scale.
func (c *Scaler) Restore(s *ops.Scope, state []Tensor) error {
	c.exponent = -1
	c.growthTracker = 0
	c.skipped = 0
	byName := indexByName(state)
	for name, v := range c.fields() {
		if t, ok := byName[name]; ok && t.DType == ops.Int64 && len(t.Data) == 8 {
			*v = int64(binary.LittleEndian.Uint64(t.Data))
		} else if ok {
			return fmt.Errorf("restore the loss scaler: %s is not an int64 scalar: %w", name, ErrConfig)
		}
	}
	validTracker := 0 <= c.growthTracker && c.growthTracker < growthInterval
	if c.exponent > maxExponent || !validTracker || c.skipped < 0 {
		return fmt.Errorf("restore the loss scaler: scale 2^%d, growth tracker %d or skipped steps %d out of range: %w",
			c.exponent, c.growthTracker, c.skipped, ErrConfig)
	}
	if c.exponent < 0 {
		c.exponent = initialExponent
	}
	s.CopyInto(c.scale, ops.From(s, []float32{float32(c.Scale())}, 1))
	s.CopyInto(c.tracker, ops.From(s, []int32{int32(c.growthTracker)}, 1))
	return s.Err()
}
