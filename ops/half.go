package ops

// #include "csrc/attack.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
)

// Scaling is how InFloat16 scales the backward pass.
type Scaling struct {
	// Scale, float32 [1], is the largest magnitude that each sample's logit gradient is scaled to. The host does not synchronize, and an
	// overflow leaves NaN or infinity in that sample's gradient. If undefined, the backward pass is repeated with other scales for samples that
	// overflow or underflow.
	Scale torch.Tensor
	// Coupled scales all samples by one factor, as batch norm in training mode requires.
	Coupled bool
}

// InFloat16 returns logits [N K] = network(x) in x's dtype, computed in float16, for images x [N C H W]. The gradient with respect to x is
// scaled for the backward pass and unscaled afterwards; the network's parameters get none.
func (s *Scope) InFloat16(x torch.Tensor, by Scaling, network func(s *Scope, x torch.Tensor) torch.Tensor) torch.Tensor {
	return s.Run(func(c *Scope) torch.Tensor {
		leaf := c.To(x, Float16)
		if c.err != nil {
			return torch.Tensor{}
		}
		if info, err := Describe(leaf); err != nil || !info.RequiresGrad {
			return c.To(network(c, leaf), x.Dtype())
		}
		leaf = c.Leaf(leaf)
		logits := network(c, leaf)
		if c.err != nil {
			return torch.Tensor{}
		}
		y, _ := c.fused("scaled backward", []torch.Tensor{x, leaf, logits, by.Scale}, func(y *C.mp_tensor, message *C.char) C.int {
			return C.mp_scaled_backward(handle(x), handle(leaf), handle(logits), handle(by.Scale), C.int(truth(by.Coupled)), y, message)
		})
		return y
	})
}

// emulatesHalf reports whether x is float16 on a CPU, where the library's matrix products are very slow.
func (s *Scope) emulatesHalf(x torch.Tensor) bool {
	return s.err == nil && Defined(x) && x.Dtype() == Float16 && s.device.IsCPU()
}

// emulateHalf runs a layer as tensor cores do: operands, result and gradients are rounded to float16, and sums are float32.
func (s *Scope) emulateHalf(x, w, b torch.Tensor, layer func(s *Scope, x, w, b torch.Tensor) torch.Tensor) torch.Tensor {
	return s.inFloat32(x, func(c *Scope, wide torch.Tensor) torch.Tensor {
		return layer(c, wide, c.like(c.like(w, x), wide), c.like(c.like(b, x), wide))
	})
}
