package ops

// #include "csrc/fusednorm.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
	F "github.com/wangkuiyi/gotorch/nn/functional"
)

// Legend: N samples, C channels, H W height and width.

// Norm is the state of a batch norm layer: weight, bias, running mean and running variance, all
// [C].
type Norm struct {
	Weight, Bias, Mean, Var torch.Tensor
	Constants               *NormConstants // nil: PyTorch's defaults
}

// NormConstants are the hyperparameters of a batch norm layer.
type NormConstants struct {
	Momentum float64 // weight of a batch's statistics in the running statistics
	Eps      float64 // added to the variance
}

func (n Norm) constants() NormConstants {
	if n.Constants == nil {
		return NormConstants{Momentum: 0.1, Eps: 1e-5}
	}
	return *n.Constants
}

// BatchNorm normalises x [N C H W] over N, H and W (Ioffe & Szegedy, 2015). In training it uses the
// batch statistics and updates the running statistics in place. Otherwise it uses the running
// statistics.
//
// PyTorch rejects a training batch with a single value per channel. Here that value is its own
// mean, so the output is the bias, and the running statistics do not change.
func (s *Scope) BatchNorm(x torch.Tensor, n Norm, training bool) torch.Tensor {
	if y, ok := s.tryFusedNorm(x, n, torch.Tensor{}, training, 0); ok {
		return y
	}
	isValid := s.err == nil && Defined(x)
	if training && isValid && hasOneValuePerChannel(x.Shape()) {
		return s.Run(func(c *Scope) torch.Tensor {
			perChannel := []int64{1, x.Shape()[1], 1, 1}
			zero := c.Mul(c.Scale(x, 0), c.castLike(c.Reshape(n.Weight, perChannel...), x)) // propagates NaN
			return c.Add(zero, c.castLike(c.Reshape(n.Bias, perChannel...), x))
		})
	}
	return s.libtorchBatchNorm(x, n, training)
}

// BatchNormReLU returns max(BatchNorm(x) + residual, 0); residual may be undefined. For
// channels-last float32 on a CPU it is one fused kernel, bit-identical to the three separate
// operations. For a GPU, see WithTunedGPULayers.
func (s *Scope) BatchNormReLU(x torch.Tensor, n Norm, residual torch.Tensor, training bool) torch.Tensor {
	if y, ok := s.tryFusedNorm(x, n, residual, training, activationReLU); ok {
		return y
	}
	y := s.BatchNorm(x, n, training)
	if Defined(residual) {
		y = s.AddInPlace(y, residual)
	}
	return s.ReLUInPlace(y)
}

// BatchNormSiLU returns v * sigmoid(v) for v = BatchNorm(x). On a CPU it is fused in the same cases as
// BatchNormReLU, but then rounds differently from the separate operations. For a GPU, see WithTunedGPULayers.
func (s *Scope) BatchNormSiLU(x torch.Tensor, n Norm, training bool) torch.Tensor {
	if y, ok := s.tryFusedNorm(x, n, torch.Tensor{}, training, activationSiLU); ok {
		return y
	}
	return s.Call("silu", s.BatchNorm(x, n, training))
}

// The activations that tryFusedNorm can apply, as values of mp_norm_rule.rectify and mp::fused::Activation; 0 means none.
// A GPU has only the first two.
const activationReLU, activationSiLU, activationReLU6, activationHardswish = 1, 2, 3, 4

// hasOneValuePerChannel reports whether a shape [N C H W] has exactly one value per channel.
func hasOneValuePerChannel(shape []int64) bool {
	return len(shape) == 4 && shape[0]*shape[2]*shape[3] == 1
}

func (s *Scope) libtorchBatchNorm(x torch.Tensor, n Norm, training bool) torch.Tensor {
	if y, ok := s.tryGuards("batch_norm", x, n.Weight, n.Bias, n.Mean, n.Var, training, n.constants().Momentum, n.constants().Eps, true); ok {
		return y
	}
	if s.observer != nil {
		return s.observedBatchNorm(x, n, training)
	}
	return s.callGotorch("batch_norm", []torch.Tensor{x, n.Weight, n.Bias, n.Mean, n.Var}, func() torch.Tensor {
		return F.BatchNorm(x, n.Mean, n.Var, n.Weight, n.Bias, training, n.constants().Momentum, n.constants().Eps)
	}, n.constants().Momentum, n.constants().Eps)
}

// tryFusedNorm runs the custom kernel for batch norm, residual addition and activation. ok is false if
// the kernel does not support the inputs.
func (s *Scope) tryFusedNorm(x torch.Tensor, n Norm, residual torch.Tensor, training bool, activation C.int32_t) (y torch.Tensor, ok bool) {
	inputs := []torch.Tensor{x, n.Weight, n.Bias, n.Mean, n.Var}
	if s.err != nil || s.device.doubleBackward {
		return torch.Tensor{}, false
	}
	for _, t := range inputs {
		if !Defined(t) {
			return torch.Tensor{}, false
		}
	}

	if !s.device.IsCPU() {
		return s.tryFusedGPUNorm(x, n, residual, training, int(activation))
	}

	rule := C.mp_norm_rule{
		weight: handle(n.Weight), bias: handle(n.Bias), mean: handle(n.Mean), variance: handle(n.Var),
		momentum: C.double(n.constants().Momentum), eps: C.double(n.constants().Eps),
		training: C.int32_t(boolToInt(training)), rectify: activation,
	}
	return s.tryCustomOp("batch norm", append(inputs, residual), func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_fused_norm(handle(x), &rule, handle(residual), y, message)
	})
}
