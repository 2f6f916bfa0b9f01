package ops

// #include "csrc/packed/layers.h"
import "C"

import (
	"runtime"

	torch "github.com/wangkuiyi/gotorch"
)

// Legend: N samples, C channels (Ci in, Co out), H height, W width, K kernel size.

// Activation is a function that a PackedLayer applies to its output. The values are those of csrc/packed/kernels.h.
type Activation int

// The activations. ActivateGELU is the exact GELU, not the tanh approximation.
const (
	ActivateNone Activation = iota
	ActivateReLU
	ActivateReLU6
	ActivateSiLU
	ActivateGELU
	ActivateHardswish
)

// PackedLayer is a convolution or linear layer whose weights are rearranged once for the custom CPU kernels. Its result
// for an image depends on neither the rest of the batch nor the number of threads.
type PackedLayer struct{ handle *C.mp_packed_layer }

// CanUsePackedLayers reports whether the packed kernels can compute with x: it is float32, on a CPU with AVX2, and
// neither a trace nor a double backward pass needs libtorch's operations.
func (s *Scope) CanUsePackedLayers(x torch.Tensor) bool {
	d := s.device
	needsLibtorch := d.doubleBackward || d.recorder != nil
	return s.hasDType(x, Float32) && d.IsCPU() && !needsLibtorch && C.mp_has_packed_layers() != 0
}

// PackLayer returns the convolution with w [Co Ci/Groups K K], or the linear layer with w [Co Ci], and with the bias b [Co],
// which may be undefined. It returns nil if there is no kernel for it. w and b get gradients if they require them and
// autograd is enabled now. w must not change while the layer is in use, and the caller must free the layer.
func (s *Scope) PackLayer(w, b torch.Tensor, g ConvGeometry) *PackedLayer {
	if s.err != nil || !Defined(w) {
		return nil
	}
	var layer *C.mp_packed_layer
	message, inputs := s.errorBuffer(), []torch.Tensor{w, b}
	status := C.mp_packed_layer_new(handle(w), handle(b), C.int64_t(max(g.Stride, 1)), C.int64_t(g.Padding), C.int64_t(max(g.Groups, 1)),
		&layer, &message[0])
	runtime.KeepAlive(inputs)
	if status != C.MP_OK {
		s.Fail(statusError(status, "pack layer "+formatShapes(inputs), message))
	}
	if layer == nil {
		return nil
	}
	return &PackedLayer{layer}
}

// Free releases the layer, which may be nil. A backward pass through its results remains possible.
func (l *PackedLayer) Free() {
	if l != nil && l.handle != nil {
		C.mp_packed_layer_free(l.handle)
		l.handle = nil
	}
}

// ApplyPacked returns a(l(x) + residual), channels last for a convolution. residual may be undefined. ok is false if l is
// nil, if x does not fit l, or if residual lacks the result's shape.
func (s *Scope) ApplyPacked(l *PackedLayer, x, residual torch.Tensor, a Activation) (y torch.Tensor, ok bool) {
	if l == nil || !s.CanUsePackedLayers(x) {
		return torch.Tensor{}, false
	}
	return s.tryCustomOp("packed layer", []torch.Tensor{x, residual}, func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_packed_layer_apply(l.handle, handle(x), handle(residual), C.int32_t(a), y, message)
	})
}

// packedDepthwiseConv2d implements ConvGeometry.PackedDepthwise. ok is false if that does not apply.
func (s *Scope) packedDepthwiseConv2d(x, w, b torch.Tensor, g ConvGeometry) (y torch.Tensor, ok bool) {
	if !g.PackedDepthwise || g.Groups <= 1 || !s.hasDType(x, BFloat16) || !s.CanUsePackedLayers(w) {
		return torch.Tensor{}, false
	}
	if shape := w.Shape(); len(shape) != 4 || shape[0] != g.Groups || shape[1] != 1 {
		return torch.Tensor{}, false
	}
	l := s.PackLayer(w, b, g)
	defer l.Free()
	y = s.Run(func(c *Scope) torch.Tensor {
		if y, ok = c.ApplyPacked(l, c.To(x, Float32), torch.Tensor{}, ActivateNone); !ok {
			return torch.Tensor{}
		}
		return c.To(y, BFloat16)
	})
	return y, ok
}

// packedMaxPool2d implements MaxPool2d with libtorch's bits, for the window {kernel, stride, padding}. ok is false if there is no kernel.
func (s *Scope) packedMaxPool2d(x torch.Tensor, window [3]int64) (y torch.Tensor, ok bool) {
	if !s.CanUsePackedLayers(x) {
		return torch.Tensor{}, false
	}
	return s.tryCustomOp("max pool", []torch.Tensor{x}, func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_max_pool(handle(x), C.int64_t(window[0]), C.int64_t(window[1]), C.int64_t(window[2]), y, message)
	})
}

// SpatialMean returns the mean [N C 1 1] of each map of x [N C H W]. ok is false unless x is channels last and
// CanUsePackedLayers holds.
func (s *Scope) SpatialMean(x torch.Tensor) (y torch.Tensor, ok bool) {
	if !s.CanUsePackedLayers(x) {
		return torch.Tensor{}, false
	}
	return s.tryCustomOp("spatial mean", []torch.Tensor{x}, func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_spatial_mean(handle(x), y, message)
	})
}

// ChannelGate returns x [N C H W] times gate [N C 1 1], as in squeeze-and-excitation (Hu et al., 2018). ok is false for other
// shapes, and as for SpatialMean.
func (s *Scope) ChannelGate(x, gate torch.Tensor) (y torch.Tensor, ok bool) {
	if !s.CanUsePackedLayers(x) || !Defined(gate) {
		return torch.Tensor{}, false
	}
	return s.tryCustomOp("channel gate", []torch.Tensor{x, gate}, func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_channel_gate(handle(x), handle(gate), y, message)
	})
}
