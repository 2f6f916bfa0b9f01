package optim

import (
	"errors"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// EMAConfig configures an exponential moving average (EMA) of the weights.
type EMAConfig struct {
	Decay float64 // weight of the old average in each step, in [0, 1)
	// Warmup lowers the decay of step t, counted from 0, to min(Decay, (1+t)/(10+t)), as
	// TensorFlow's ExponentialMovingAverage does.
	Warmup         bool
	Start          int  // initial steps in which the EMA copies the weights; t counts from there
	CopyStatistics bool // copy the running statistics instead of averaging them
}

// EMA is the exponential moving average of a model's weights and running statistics (Polyak &
// Juditsky, 1992). It is evaluated in place of the model's own weights. It may be used only on its
// device's thread.
type EMA struct {
	config                  EMAConfig
	liveParams, liveBuffers *ops.Flat // the model's
	params, buffers         *ops.Flat // their averages
}

// NewEMA returns an EMA that starts at the current values of params and buffers, which the
// caller still owns. The caller must call Free.
func NewEMA(s *ops.Scope, c EMAConfig, params, buffers *ops.Flat) (*EMA, error) {
	if !(c.Decay >= 0 && c.Decay < 1) {
		return nil, fmt.Errorf("EMA: decay %g is not in [0, 1): %w", c.Decay, ErrConfig)
	}
	a := &EMA{config: c, liveParams: params, liveBuffers: buffers}
	var errParams, errBuffers error
	a.params, errParams = params.ZerosLike(s)
	a.buffers, errBuffers = buffers.ZerosLike(s)
	if err := errors.Join(errParams, errBuffers); err != nil {
		a.Free()
		return nil, fmt.Errorf("EMA: %w", err)
	}
	a.Reset(s)
	if err := s.Err(); err != nil {
		a.Free()
		return nil, fmt.Errorf("EMA: %w", err)
	}
	return a, nil
}

// Free releases the EMA's buffers.
func (a *EMA) Free() {
	for _, f := range []*ops.Flat{a.params, a.buffers} {
		if f != nil {
			f.Free()
		}
	}
}

// Reset restarts the EMA at the current weights.
func (a *EMA) Reset(s *ops.Scope) {
	a.params.CopyFrom(s, a.liveParams.Buffer())
	a.buffers.CopyFrom(s, a.liveBuffers.Buffer())
}

// updateWeight returns 1 - decay for step t, counted from 0: the weight of the new parameters.
func (a *EMA) updateWeight(t int) float64 {
	t -= a.config.Start
	if t < 0 {
		return 1
	}
	decay := a.config.Decay
	if a.config.Warmup {
		decay = min(decay, (1+float64(t))/(10+float64(t)))
	}
	return 1 - decay
}

// Weights returns the EMA of the parameters, which a owns.
func (a *EMA) Weights() torch.Tensor { return a.params.Buffer() }

// Statistics returns the EMA of the running statistics, which a owns.
func (a *EMA) Statistics() torch.Tensor { return a.buffers.Buffer() }

// updateBuffers moves the EMA of the running statistics toward the model's by the fraction weight.
func (a *EMA) updateBuffers(s *ops.Scope, weight float64) {
	if a.buffers.Len() > 0 {
		s.Lerp(a.buffers.Buffer(), a.liveBuffers.Buffer(), weight)
	}
}

// Swap exchanges the EMA with the model's weights and statistics, so that the model computes with
// the EMA. A second Swap restores both exactly. Do not call Optimizer.Step in between.
func (a *EMA) Swap(s *ops.Scope) {
	a.params.Swap(s, a.liveParams)
	a.buffers.Swap(s, a.liveBuffers)
}

// State returns the tensors ema.<param> and ema.<buffer>, sorted by name.
func (a *EMA) State(read Reader) ([]Tensor, error) {
	var out []Tensor
	for _, f := range []*ops.Flat{a.params, a.buffers} {
		part, err := readTensors(prefixEMA, f, read)
		if err != nil {
			return nil, fmt.Errorf("read the EMA weights: %w", err)
		}
		out = append(out, part...)
	}
	sortByName(out)
	return out, nil
}

// Restore loads the EMA from the result of State and ignores other tensors. If state has no EMA, as
// in a PyTorch checkpoint, it restarts at the current weights, so restore the model first.
func (a *EMA) Restore(s *ops.Scope, state []Tensor) error {
	byName := indexByName(state)
	if !hasEMA(a.params, byName) && !hasEMA(a.buffers, byName) {
		a.Reset(s)
		return s.Err()
	}
	for _, f := range []*ops.Flat{a.params, a.buffers} {
		if err := checkTensors(prefixEMA, f, byName); err != nil {
			return fmt.Errorf("restore the EMA weights: %w", err)
		}
	}
	loadTensors(s, prefixEMA, a.params, byName)
	loadTensors(s, prefixEMA, a.buffers, byName)
	if err := s.Err(); err != nil {
		return fmt.Errorf("restore the EMA weights: %w", err)
	}
	return nil
}

// hasEMA reports whether state has the EMA of any tensor of f.
func hasEMA(f *ops.Flat, state map[string]Tensor) bool {
	for _, p := range f.Params() {
		if _, ok := state[prefixEMA+p.Name]; ok {
			return true
		}
	}
	return false
}
