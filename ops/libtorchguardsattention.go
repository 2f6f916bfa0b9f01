package ops

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// This file has the guards of the libtorchBugs in fused attention.

// Legend: N samples, A heads, T tokens, D features.

// attentionCall has the arguments of scaled_dot_product_attention: q, k and v [N A T D], and an optional mask.
type attentionCall struct {
	q, k, v, mask torch.Tensor
	isCausal      bool
	queries, keys int64 // their numbers

	unfused replacement
}

// parseGPUAttention returns the arguments of an attention. ok is false if no fused GPU kernel could compute it.
func (s *Scope) parseGPUAttention(call operationCall) (a attentionCall, ok bool) {
	a = attentionCall{q: call.tensor(0), k: call.tensor(1), v: call.tensor(2), mask: call.tensor(3), isCausal: argumentOf[bool](call, 5)}
	isUnsupported := func(t torch.Tensor) bool { return !Defined(t) || len(t.Shape()) != 4 }
	if s.device.IsCPU() || slices.ContainsFunc([]torch.Tensor{a.q, a.k, a.v}, isUnsupported) {
		return a, false
	}
	a.queries = a.q.Shape()[2]
	a.keys = a.k.Shape()[2]
	a.unfused = func(c *Scope) torch.Tensor { return c.unfusedAttention(call.tensor(0), call.args) }
	return a, true
}

// guardTrainedMask uses matrix products, because the fused kernels save what their backward pass needs only if the
// queries, keys or values require grad.
func (s *Scope) guardTrainedMask(call operationCall) replacement {
	a, ok := s.parseGPUAttention(call)
	if !ok || !requiresGrad(a.mask) || slices.ContainsFunc([]torch.Tensor{a.q, a.k, a.v}, requiresGrad) {
		return nil
	}
	return a.unfused
}

// guardWideHeads uses matrix products, unless libtorch chooses flash attention.
func (s *Scope) guardWideHeads(call operationCall) replacement {
	const wide = 256 // also the most that flash attention takes
	generation := s.device.computeCapability / 10
	a, ok := s.parseGPUAttention(call)
	isAffectedGPU := generation == 8 || generation == 12
	if !ok || !isAffectedGPU {
		return nil
	}

	keyWidth := a.k.Shape()[3]
	valueWidth := a.v.Shape()[3]
	isRectangularCausal := a.isCausal && a.queries != a.keys
	isMasked := Defined(a.mask) || isRectangularCausal
	usesFlash := s.is16Bit(a.q) && keyWidth == wide && valueWidth == wide && !isMasked
	if max(keyWidth, valueWidth) < wide || usesFlash {
		return nil
	}
	return a.unfused
}

// guardSharedKeys uses matrix products where the kernel, without autograd, mistakes a final block of one query for a
// decoding step. It then reads the wrong row of the mask, and drops the causal one.
func (s *Scope) guardSharedKeys(call operationCall) replacement {
	const blockSize = 32 // or a multiple of it
	a, ok := s.parseGPUAttention(call)
	if !ok || a.queries%blockSize != 1 || needsGradient(a.q, a.k, a.v) {
		return nil
	}

	misreadsMask := Defined(a.mask) && a.queries > 1
	seesLaterKeys := a.isCausal && a.keys > a.queries
	isShared := func(t torch.Tensor) bool {
		strides := s.strides(t)
		return len(strides) == 4 && strides[1] == 0
	}
	isMaskedWrongly := misreadsMask || seesLaterKeys
	if !isMaskedWrongly || !isShared(a.k) || !isShared(a.v) {
		return nil
	}
	return a.unfused
}

// guardUnalignedHeads copies the queries, keys or values that a fused kernel cannot load in vectors.
func (s *Scope) guardUnalignedHeads(call operationCall) replacement {
	a, ok := s.parseGPUAttention(call)
	if !ok || s.device.doubleBackward {
		return nil
	}
	if mayFuse := s.is16Bit(a.q) || s.canFuseAttention(a.q); !mayFuse {
		return nil
	}

	unaligned := slices.DeleteFunc([]int{0, 1, 2}, func(i int) bool { return !s.hasUnalignedHeads(call.tensor(i)) })
	if len(unaligned) == 0 {
		return nil
	}

	return func(c *Scope) torch.Tensor {
		aligned := call
		for _, i := range unaligned {
			aligned = aligned.with(i, c.call("clone", call.tensor(i), formatContiguous))
		}
		return aligned.run(c)
	}
}

// hasUnalignedHeads reports whether x [N A T D] passes libtorch's checks of D and its stride, but not those of the kernels.
func (s *Scope) hasUnalignedHeads(x torch.Tensor) bool {
	const vectorBytes = 16
	l := s.LayoutOf(x)
	if s.err != nil {
		return false
	}
	isUnaligned := func(elements int64) bool { return elements*int64(SizeOf(x.Dtype()))%vectorBytes != 0 }
	features := l.Shape[3]
	stride := l.Strides[3]
	if stride != 1 || isUnaligned(features) { // libtorch pads or does not fuse, but it ignores the stride of one feature
		return features == 1 && stride != 1
	}
	return isUnaligned(l.Offset) || slices.ContainsFunc(l.Strides[:3], isUnaligned)
}
