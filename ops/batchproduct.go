package ops

// #include "csrc/ops.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
)

// BatchProduct is torch.bmm of a [B M K] and b [B K N], by our own kernels on a CPU with AVX2. With symmetric, the caller knows that the
// result is symmetric, and those kernels compute only half of it.
func (s *Scope) BatchProduct(a, b torch.Tensor, symmetric bool) torch.Tensor {
	if s.err == nil && s.device.IsCPU() && Defined(a) && Defined(b) {
		if c, ok := s.fused("batch_product", []torch.Tensor{a, b}, func(c *C.mp_tensor, message *C.char) C.int {
			return C.mp_batch_product(handle(a), handle(b), C.int32_t(truth(symmetric)), c, message)
		}); ok {
			return c
		}
	}
	return s.Call("bmm", a, b)
}
