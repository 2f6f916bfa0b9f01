package ops

// #include "csrc/ops.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
)

// fastestTile leaves the choice of winogradConv2d's tile to the shapes.
const fastestTile = 0

// winogradConv2d is Conv2d by Winograd's algorithm with tiles of 2 x 2 or 4 x 4 pixels; see csrc/winograd.h. ok is false where
// it leaves the work to the library: where it does not cover what is asked, or the fastest tile takes longer.
func (s *Scope) winogradConv2d(x, w, b torch.Tensor, g ConvGeometry, tile int) (y torch.Tensor, ok bool) {
	if s.err != nil || !s.device.IsCPU() || !Defined(x) || !Defined(w) || x.Dtype() == Float64 || g.Stride > 1 || g.Padding != 1 || g.Groups > 1 {
		return torch.Tensor{}, false
	}
	if in, kernel := x.Shape(), w.Shape(); g.LargeTiles && x.Dtype() == Float32 && len(in) == 4 && len(kernel) == 4 &&
		min(kernel[0], kernel[1]) >= 16 && (in[2]|in[3])%4 == 0 && in[0]*in[2]*in[3] >= 64*16 {
		tile = 4
	}
	if w = s.To(w, Float32); Defined(b) {
		b = s.To(b, Float32)
	}
	return s.fused("winograd_conv2d", []torch.Tensor{x, w, b}, func(y *C.mp_tensor, message *C.char) C.int {
		return C.mp_winograd_conv2d(handle(x), handle(w), handle(b), C.int64_t(tile), y, message)
	})
}
