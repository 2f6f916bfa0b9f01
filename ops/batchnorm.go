package ops

// #include "csrc/fusednorm.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
	F "github.com/wangkuiyi/gotorch/nn/functional"
)

// Legend: N samples, C channels, H W height and width.

// Norm is a batch norm's state: weight, bias, running mean and running variance, all [C].
type Norm struct {
	Weight, Bias, Mean, Var torch.Tensor
	Constants               *NormConstants // nil: PyTorch's defaults
}

// NormConstants are what a batch norm is made with.
type NormConstants struct {
	Momentum float64 // share of a batch's statistics in the running ones
	Eps      float64 // added to the variance
}

func (n Norm) constants() NormConstants {
	if n.Constants == nil {
		return NormConstants{Momentum: 0.1, Eps: 1e-5}
	}
	return *n.Constants
}

// BatchNorm normalises x [N C H W] over N, H and W (Ioffe & Szegedy, 2015). When training it uses the batch's own
// statistics and moves the running ones in place, else the running ones. Where a channel has a single value, which PyTorch refuses, that is
// its own mean: what is left is the bias, and the running statistics stay.
func (s *Scope) BatchNorm(x torch.Tensor, n Norm, training bool) torch.Tensor {
	if y, ok := s.fusedNorm(x, n, torch.Tensor{}, training, 0); ok {
		return y
	}
	if training && s.err == nil && Defined(x) && oneValue(x.Shape()) {
		return s.Run(func(c *Scope) torch.Tensor {
			along := []int64{1, x.Shape()[1], 1, 1}
			nothing := c.Mul(c.Scale(x, 0), c.like(c.Reshape(n.Weight, along...), x)) // what is no number stays so
			return c.Add(nothing, c.like(c.Reshape(n.Bias, along...), x))
		})
	}
	return s.libraryBatchNorm(x, n, training)
}

// BatchNormReLU returns max(BatchNorm(x) + residual, 0), or max(BatchNorm(x), 0) where residual is not defined. On a CPU and
// for float32 that lies N H W C it is one operation, whose numbers are those of the three, bit for bit.
func (s *Scope) BatchNormReLU(x torch.Tensor, n Norm, residual torch.Tensor, training bool) torch.Tensor {
	if y, ok := s.fusedNorm(x, n, residual, training, tailReLU); ok {
		return y
	}
	y := s.BatchNorm(x, n, training)
	if Defined(residual) {
		y = s.AddInPlace(y, residual)
	}
	return s.ReLUInPlace(y)
}

// BatchNormSiLU returns v sigmoid(v) of v = BatchNorm(x). It is one operation where BatchNormReLU is, and then rounds differently.
func (s *Scope) BatchNormSiLU(x torch.Tensor, n Norm, training bool) torch.Tensor {
	if y, ok := s.fusedNorm(x, n, torch.Tensor{}, training, tailSiLU); ok {
		return y
	}
	return s.Call("silu", s.BatchNorm(x, n, training))
}

// The values of mp_norm_rule's rectify.
const tailReLU, tailSiLU = 1, 2

// oneValue says whether the channels of a shape [N C H W] have one value each.
func oneValue(shape []int64) bool { return len(shape) == 4 && shape[0]*shape[2]*shape[3] == 1 }

func (s *Scope) libraryBatchNorm(x torch.Tensor, n Norm, training bool) torch.Tensor {
	return s.viaGotorch("batch_norm", []torch.Tensor{x, n.Weight, n.Bias, n.Mean, n.Var}, func() torch.Tensor {
		return F.BatchNorm(x, n.Mean, n.Var, n.Weight, n.Bias, training, n.constants().Momentum, n.constants().Eps)
	}, n.constants().Momentum, n.constants().Eps)
}

// fusedNorm is our own batch norm with what follows it. ok is false where it leaves the work to others.
func (s *Scope) fusedNorm(x torch.Tensor, n Norm, residual torch.Tensor, training bool, tail C.int32_t) (y torch.Tensor, ok bool) {
	inputs := []torch.Tensor{x, n.Weight, n.Bias, n.Mean, n.Var}
	if s.err != nil || !s.device.IsCPU() {
		return torch.Tensor{}, false
	}
	for _, t := range inputs {
		if !Defined(t) {
			return torch.Tensor{}, false
		}
	}
	rule := C.mp_norm_rule{
		weight: handle(n.Weight), bias: handle(n.Bias), mean: handle(n.Mean), variance: handle(n.Var),
		momentum: C.double(n.constants().Momentum), eps: C.double(n.constants().Eps), training: C.int32_t(truth(training)), rectify: tail,
	}
	return s.fused("batch norm", append(inputs, residual), func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_fused_norm(handle(x), &rule, handle(residual), y, message)
	})
}
