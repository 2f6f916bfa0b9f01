package ops

// #include "csrc/tokens.h"
import "C"

import (
	torch "github.com/wangkuiyi/gotorch"
)

// Legend: N samples, C channels, H W height and width, P side of a patch, D E features, B groups of T tokens that attend to one another, A heads.

// Tokens computes the layers of transformers. With Fused each is one operation of our own where a CPU with AVX2 computes in float32. Elsewhere,
// and without Fused, they are composed of the library's, which round in another way.
type Tokens struct{ Fused bool }

// fuses says whether our own operations may be asked.
func (t Tokens) fuses(s *Scope, inputs ...torch.Tensor) bool {
	for _, x := range inputs {
		if !Defined(x) || x.Dtype() == Float16 {
			return false
		}
	}
	return t.Fused && s.err == nil && s.device.IsCPU()
}

// Linear is Scope.Linear, through GELU where that is set.
func (t Tokens) Linear(s *Scope, x, w, b torch.Tensor, gelu bool) torch.Tensor {
	composed := func(s *Scope, x torch.Tensor) torch.Tensor {
		if gelu {
			return s.Run(func(c *Scope) torch.Tensor { return c.GELU(c.Linear(x, w, b)) })
		}
		return s.Linear(x, w, b)
	}
	if !t.fuses(s, x, w) || fewRows(x.Shape()) {
		return composed(s, x)
	}
	return s.widened(x, func(s *Scope, x torch.Tensor) torch.Tensor {
		y, ok := s.fused("linear", []torch.Tensor{x, w, b}, func(y *C.mp_tensor, message *C.char) C.int {
			return C.mp_fused_linear(handle(x), handle(w), handle(b), C.int32_t(truth(gelu)), y, message)
		})
		if !ok {
			return composed(s, x)
		}
		return y
	})
}

// fewRows says whether a shape is that of a small batch without tokens: our products copy the weights, which many rows must pay for.
func fewRows(shape []int64) bool { return len(shape) < 2 || len(shape) == 2 && shape[0] < 64 }

// LayerNorm returns sum = x + residual [... D], or x where residual is not defined, and y = Scope.LayerNorm of it.
func (t Tokens) LayerNorm(s *Scope, x, residual, w, b torch.Tensor, eps float64) (y, sum torch.Tensor) {
	sum = x
	if t.fuses(s, x, w, b) {
		var both C.mp_tensor
		y, ok := s.fused("layer_norm", []torch.Tensor{x, residual, w, b}, func(y *C.mp_tensor, message *C.char) C.int {
			return C.mp_fused_layer_norm(handle(x), handle(residual), handle(w), handle(b), C.double(eps), y, &both, message)
		})
		if both != nil {
			sum = s.own(adopt(both))
		}
		if ok {
			return y, sum
		}
	}
	if Defined(residual) {
		sum = s.Add(x, residual)
	}
	return s.LayerNorm(sum, w, b, eps), sum
}

// Attention is Scope.Attention [B A T D] of the three parts of qkv [3 B A T D]. Where that is a view of a linear layer's result, the fused
// operation copies nothing, forward or backward.
func (t Tokens) Attention(s *Scope, qkv torch.Tensor) torch.Tensor {
	attend := func(s *Scope, qkv torch.Tensor) torch.Tensor {
		if t.fuses(s, qkv) {
			y, ok := s.fused("attention", []torch.Tensor{qkv}, func(y *C.mp_tensor, message *C.char) C.int {
				return C.mp_fused_attention(handle(qkv), y, message)
			})
			if ok {
				return y
			}
		}
		return s.Run(func(c *Scope) torch.Tensor {
			parts := c.Unbind(qkv, 3)
			return c.Attention(parts[0], parts[1], parts[2])
		})
	}
	if t.fuses(s, qkv) && qkv.Dtype() == BFloat16 {
		return s.inFloat32(qkv, attend)
	}
	return attend(s, qkv)
}

// Conv2d is Scope.Conv2d. Fused, one that cuts x [N C H W] into patches, with w [E C P P] and a stride of P, is a linear layer of these, and its
// result lies N H W C.
func (t Tokens) Conv2d(s *Scope, x, w, b torch.Tensor, g ConvGeometry) torch.Tensor {
	p := g.Stride
	if p < 2 || g.Padding != 0 || g.Groups > 1 || !t.fuses(s, x, w) {
		return s.Conv2d(x, w, b, g)
	}
	in, kernel := x.Shape(), w.Shape()
	if len(in) != 4 || len(kernel) != 4 || kernel[1] != in[1] || kernel[2] != p || kernel[3] != p || in[2]%p != 0 || in[3]%p != 0 {
		return s.Conv2d(x, w, b, g)
	}
	return s.Run(func(c *Scope) torch.Tensor {
		n, channels, rows, columns := in[0], in[1], in[2]/p, in[3]/p
		order := []int64{0, 2, 4, 1, 3, 5} // of a patch's values: as they lie, so that they are copied in runs
		if info, err := Describe(x); err == nil && info.ChannelsLast {
			order, w = []int64{0, 2, 4, 3, 5, 1}, c.Permute(w, 0, 2, 3, 1)
		}
		patches := c.Reshape(c.Permute(c.Reshape(x, n, channels, rows, p, columns, p), order...), n, rows, columns, channels*p*p)
		return c.Permute(t.Linear(c, patches, c.Reshape(w, kernel[0], -1), b, false), 0, 3, 1, 2)
	})
}
