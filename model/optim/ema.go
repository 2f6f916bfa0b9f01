package optim

import (
	"fmt"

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
	*WeightCopy // the averages
	config      EMAConfig
}

// NewEMA returns an EMA that starts at the current values of params and buffers, which the
// caller still owns. The caller must call Free.
func NewEMA(s *ops.Scope, c EMAConfig, params, buffers *ops.Flat) (*EMA, error) {
	if !(c.Decay >= 0 && c.Decay < 1) {
		return nil, fmt.Errorf("EMA: decay %g is not in [0, 1): %w", c.Decay, ErrConfig)
	}
	averages, err := NewWeightCopy(s, prefixEMA, params, buffers)
	if err != nil {
		return nil, fmt.Errorf("EMA: %w", err)
	}
	return &EMA{WeightCopy: averages, config: c}, nil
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
