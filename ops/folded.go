package ops

// #include "csrc/ops.h"
import "C"

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"
)

// Folding configures the folded segments of a pass (csrc/folded.cc).
type Folding struct {
	IsEnabled bool
	FP8       bool // the convolutions multiply in FP8, while residuals keep the pass's dtype
	Verifies  bool // a GPU compares each launch with the CPU, and fails if they differ
}

// FoldedValue numbers the tensors of a segment: its input, and then two for each unit.
type FoldedValue int64

// The values that no unit computes.
const (
	NoValue      FoldedValue = -1
	SegmentInput FoldedValue = 0
)

// SumOf returns the value of a unit before its second norm.
func SumOf(unit int) FoldedValue { return FoldedValue(2*unit + 1) }

// ResultOf returns the value of a unit after its activation.
func ResultOf(unit int) FoldedValue { return FoldedValue(2*unit + 2) }

// FoldedUnit computes activation(Second(First(convolution(Source)) + Residual)) in one kernel. Each part is optional.
type FoldedUnit struct {
	Source          FoldedValue // the ResultOf an earlier unit
	Residual        FoldedValue
	Weight, Bias    *Param
	Stride, Padding int64
	First, Second   FoldedNorm
	ReLU, SiLU      bool
}

// FoldedNorm is a batch norm in evaluation mode. The zero value is the identity.
type FoldedNorm struct {
	Params [4]*Param // weight, bias, mean and variance
	Eps    float64
}

// CanFoldConvolution reports whether a unit may have a convolution whose weight has the shape [Co Ci K K].
func CanFoldConvolution(shape []int64, g ConvGeometry) bool {
	const channelMultiple, maxWindow, maxStride = 16, 7, 2
	fitsChannels := shape[0]%channelMultiple == 0 && shape[1]%channelMultiple == 0 && g.Groups <= 1
	fitsWindow := shape[2] <= maxWindow && g.Padding >= 0 && g.Padding < shape[2]
	return Numel(shape) > 0 && fitsChannels && fitsWindow && g.Stride >= 1 && g.Stride <= maxStride
}

// HasFoldedKernels reports whether the device is a GPU that computes folded segments.
func (d *Device) HasFoldedKernels() bool {
	return !d.IsCPU() && C.mp_has_folded_kernels(C.int(d.config.GPU)) != 0
}

// FoldedSegment returns the result of the last unit for x [N C H W]. Only x gets a gradient. A CPU computes the same in libtorch's
// operations, and a GPU needs HasFoldedKernels. ok is false if the shapes or the dtype are not supported.
//
// The scope's WeightCache keeps the folded weights under the address of units, which must therefore not change.
func (s *Scope) FoldedSegment(x torch.Tensor, units []FoldedUnit, f Folding) (y torch.Tensor, ok bool) {
	var tensors []torch.Tensor
	var program []int64
	writeParams := func(params ...*Param) {
		for _, p := range params {
			program = append(program, int64(boolToInt(p != nil)))
			if p != nil {
				tensors = append(tensors, p.Tensor())
			}
		}
	}
	for _, u := range units {
		activation := activationReLU*boolToInt(u.ReLU) + activationSiLU*boolToInt(u.SiLU)
		program = append(program, int64(u.Source), int64(u.Residual), u.Stride, u.Padding, int64(activation))
		writeParams(u.Weight, u.Bias)
		for _, n := range []FoldedNorm{u.First, u.Second} {
			writeParams(n.Params[:]...)
			program = append(program, int64(math.Float64bits(n.Eps)))
		}
	}

	from, isCovered := s.findSources(tensors[0])
	key := derivation{from: from, segment: &units[0], fp8: f.FP8}
	var known torch.Tensor
	if isCovered {
		known = s.weights.derived[key]
	}
	out := s.callMulti("mp::folded_segment", 2, x, tensors, program, f.FP8, f.Verifies, &known)
	if isCovered && !Defined(known) {
		s.weights.store(s, key, out[1])
	}
	return out[0], Defined(out[0]) || s.err != nil
}

// NormalizeGradient returns logits [N K]. The backward pass scales each row of their gradient to a maximum of 1.
func (s *Scope) NormalizeGradient(logits torch.Tensor) torch.Tensor {
	return s.call("mp::normalize_gradient", logits)
}
