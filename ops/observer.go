package ops

// #include "csrc/fallback.h"
import "C"

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// This file lets a caller observe the operations that a network dispatches, and repeat them on other tensors.

// Observer is called before each operation, with the name and arguments that Dispatch takes. The function that it returns
// is called with the results, which are undefined after an error or if a fused layer has declined its inputs.
type Observer func(name string, args []any) (done func(results []torch.Tensor))

// Observe reports the operations of s and its later children to o, which must compute in another scope. Unlike Record, it
// changes no choice of kernels: o sees the fused GPU layers, and the replacements of Call.
func (s *Scope) Observe(o Observer) { s.observer = o }

// Dispatch runs an operation that an Observer has seen, without any replacement, and returns its first n results.
func (s *Scope) Dispatch(name string, n int, args []any) []torch.Tensor {
	return s.callMulti(name, n, args...)
}

// callByName runs an operation of callGotorch through the dispatcher, which selects the same kernel.
func (s *Scope) callByName(op string, inputs []torch.Tensor, rest []any) torch.Tensor {
	var args []any
	for _, t := range inputs {
		args = append(args, t)
	}
	for _, arg := range rest {
		if optional, ok := arg.(torch.Tensor); ok {
			arg = &optional
		}
		args = append(args, arg)
	}
	return s.callMulti(withOverload(op), 1, args...)[0]
}

// observedBatchNorm is libtorchBatchNorm with all arguments of ATen's batch_norm, some of which a recorded call omits.
func (s *Scope) observedBatchNorm(x torch.Tensor, n Norm, training bool) torch.Tensor {
	const allowCuDNN = true
	return s.callMulti("batch_norm", 1, x, n.Weight, n.Bias, n.Mean, n.Var, training, n.constants().Momentum, n.constants().Eps, allowCuDNN)[0]
}

// NewHostScope returns a scope that computes on the CPU in the calling thread, with that thread's number of intra-op
// threads. The caller must close it.
func NewHostScope() *Scope { return &Scope{device: &Device{config: DeviceConfig{GPU: CPU}}} }

// Layout locates the elements of a tensor in its storage.
type Layout struct {
	Shape, Strides []int64
	Offset         int64 // in elements, like the strides
}

// LayoutOf returns the layout of t.
func (s *Scope) LayoutOf(t torch.Tensor) Layout {
	c := s.Child()
	defer c.Close()
	c.observer = nil
	values := Values[int64](c, c.callMulti("mp::layout", 1, t)[0])
	if c.err != nil {
		return Layout{}
	}
	last := len(values) - 1
	return Layout{Shape: t.Shape(), Strides: values[:last], Offset: values[last]}
}

// strides returns the strides of t, or nil after an error.
func (s *Scope) strides(t torch.Tensor) []int64 { return s.LayoutOf(t).Strides }

// Extent returns the number of elements that a storage needs for the layout.
func (l Layout) Extent() int64 {
	if slices.Contains(l.Shape, 0) {
		return l.Offset
	}
	last := l.Offset
	for i, size := range l.Shape {
		last += (size - 1) * l.Strides[i]
	}
	return last + 1
}

// WithLayout returns a view of t's storage.
func (s *Scope) WithLayout(t torch.Tensor, l Layout) torch.Tensor {
	return s.callMulti("as_strided", 1, t, l.Shape, l.Strides, l.Offset)[0]
}

// FreeCachedMemory returns the unused memory of a GPU's allocator to the driver.
func (s *Scope) FreeCachedMemory() {
	if s.err == nil && !s.device.IsCPU() {
		s.Fail(statusError(C.mp_cuda_empty_cache(C.int(s.device.config.GPU), &s.errorBuffer()[0]), "free cached GPU memory", s.errorBuffer()))
	}
}

// ReturnsValues reports whether a value survives a copy to the device and back. A simulated GPU that only
// counts launches returns zeros, which says nothing about its kernels.
func (s *Scope) ReturnsValues() bool { return s.Item(From(s, []float32{1}, 1)) != 0 }
