package ops

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"
	F "github.com/wangkuiyi/gotorch/nn/functional"
)

// Legend: N samples, C channels, H W height and width, K classes, D features, T tokens, G groups.
//
// A layer computes in the dtype of its input. Float32 weights are cast on the fly, and their
// gradients are float32 (mixed precision with master weights).

// ConvGeometry holds the options of a convolution that the weight's shape [Co Ci/Groups Kh Kw] does
// not determine. Zero Stride and Groups mean 1.
type ConvGeometry struct {
	Stride, Padding, Groups int64

	// LargeTiles lets Conv2d use Winograd's 4 x 4 tiles also for 16 channels and for more than 400.
	// That is faster but rounds differently, so it is off for networks that were released without
	// it.
	LargeTiles bool
	// Tuned lets Conv2d use custom matrix products on a CPU, for the layers that Winograd's
	// algorithm does not cover. That also rounds differently.
	Tuned bool
	// PackedDepthwise lets Conv2d compute a bfloat16 depthwise convolution with a PackedLayer, in float32. It gains
	// nothing from bfloat16 instructions, and libtorch's backward pass is slow.
	PackedDepthwise bool
	// FreeRounding is Kernels.FreeRounding, for PackLayer.
	FreeRounding bool
}

// Conv2d returns the cross-correlation of x [N Ci H W] with w [Co Ci/G Kh Kw], plus b [Co] if it is
// defined: [N Co (H+2P-Kh)/S+1 (W+2P-Kw)/S+1].
//
// On a CPU, the gradient with respect to images uses the custom convolution, and 3 x 3 kernels use
// Winograd's algorithm where that is faster.
func (s *Scope) Conv2d(x, w, b torch.Tensor, g ConvGeometry) torch.Tensor {
	if s.emulatesHalf(x) {
		return s.emulateHalf(x, w, b, func(s *Scope, x, w, b torch.Tensor) torch.Tensor { return s.Conv2d(x, w, b, g) })
	}
	if s.device.doubleBackward {
		return s.LibtorchConv2d(x, w, b, g)
	}
	if y, ok := s.packedDepthwiseConv2d(x, w, b, g); ok {
		return y
	}

	if g.Groups <= 1 && s.needsImageGradient(x) {
		return s.withEmulatedPrecision(x, func(s *Scope, x torch.Tensor) torch.Tensor {
			if s.needsConvGuard(x, w, g) {
				return s.LibtorchConv2d(x, w, b, g)
			}
			return s.ownConv2d(x, w, b, g, ownConvImages)
		})
	}

	return s.withEmulatedPrecision(x, func(s *Scope, x torch.Tensor) torch.Tensor {
		if y, ok := s.winogradConv2d(x, w, b, g, fastestTile); ok {
			return y
		}
		if y, ok := s.tunedConv2d(x, w, b, g); ok {
			return y
		}
		return s.LibtorchConv2d(x, w, b, g)
	})
}

// LibtorchConv2d is like Conv2d but always uses libtorch's convolution, as PyTorch does.
func (s *Scope) LibtorchConv2d(x, w, b torch.Tensor, g ConvGeometry) torch.Tensor {
	stride := max(g.Stride, 1)
	groups := max(g.Groups, 1)
	return s.withEmulatedPrecision(x, func(s *Scope, x torch.Tensor) torch.Tensor {
		w := s.castLike(w, x)
		b := s.castLike(b, x)
		strides := []int64{stride, stride}
		padding := []int64{g.Padding, g.Padding}
		dilation := []int64{1, 1}

		if y, ok := s.tryGuards("conv2d", x, w, optional(b), strides, padding, dilation, groups); ok {
			return y
		}
		return s.callGotorch("conv2d", []torch.Tensor{x, w}, func() torch.Tensor {
			return F.Conv2d(x, w, b, strides, padding, dilation, groups)
		}, b, strides, padding, dilation, groups)
	})
}

// needsImageGradient reports whether x is a batch of CPU images that requires grad. With so few channels,
// libtorch's input gradient is several times slower than the custom one (BenchmarkImageGradient),
// and attacks need only that gradient.
func (s *Scope) needsImageGradient(x torch.Tensor) bool {
	const maxChannels = 4
	if s.err != nil || !Defined(x) {
		return false
	}
	if shape := x.Shape(); len(shape) != 4 || shape[1] > maxChannels {
		return false
	}
	info, err := Describe(x)
	return err == nil && info.RequiresGrad && info.GPU == CPU
}

// needsConvGuard reports whether the convolution of images would meet one of libtorchBugs. It takes its output and its
// weight gradient from libtorch without applying the guards.
func (s *Scope) needsConvGuard(x, w torch.Tensor, g ConvGeometry) bool {
	stride := max(g.Stride, 1)
	call := operationCall{name: "conv2d", args: []any{x, w, nil, []int64{stride, stride}, []int64{g.Padding, g.Padding}}, bugs: libtorchBugs}
	if needsGradient(w) {
		return s.findReplacement(call) != nil
	}
	return s.guardColumnConv(call) != nil || s.guardWideKernel(call) != nil
}

// Linear returns x times the transpose of w, plus b, for x [... D], w [Dout D], b [Dout] (or
// undefined).
func (s *Scope) Linear(x, w, b torch.Tensor) torch.Tensor {
	if s.emulatesHalf(x) {
		return s.emulateHalf(x, w, b, (*Scope).Linear)
	}
	return s.withEmulatedPrecision(x, func(s *Scope, x torch.Tensor) torch.Tensor {
		w := s.castLike(w, x)
		b := s.castLike(b, x)
		return s.callGotorch("linear", []torch.Tensor{x, w}, func() torch.Tensor { return F.Linear(x, w, b) }, b)
	})
}

// withEmulatedPrecision runs f, a layer of matrix products, in float32 if the CPU lacks instructions for x's
// 16-bit dtype, and rounds the result to that dtype. Native instructions also accumulate in
// float32, and libtorch's bfloat16 fallback is 8 to 14 times slower.
func (s *Scope) withEmulatedPrecision(x torch.Tensor, f func(s *Scope, x torch.Tensor) torch.Tensor) torch.Tensor {
	emulatesBF16 := s.device.emulateBF16 && s.hasDType(x, BFloat16)
	if s.emulatesHalf(x) || emulatesBF16 {
		return s.inFloat32(x, f)
	}
	return f(s, x)
}

// hasDType reports whether s has not failed and x is a defined tensor of dtype d.
func (s *Scope) hasDType(x torch.Tensor, d DType) bool {
	return s.err == nil && Defined(x) && x.Dtype() == d
}

// is16Bit reports whether s has not failed and x is a defined bfloat16 or float16 tensor.
func (s *Scope) is16Bit(x torch.Tensor) bool {
	return s.err == nil && Defined(x) && SizeOf(x.Dtype()) == 2
}

// inFloat32 runs f on x in float32 and rounds its result to x's dtype.
func (s *Scope) inFloat32(x torch.Tensor, f func(s *Scope, x torch.Tensor) torch.Tensor) torch.Tensor {
	return s.Run(func(c *Scope) torch.Tensor { return c.To(f(c, c.To(x, Float32)), x.Dtype()) })
}

// atLeastFloat32 returns x in float32 if it is bfloat16 or float16.
func (s *Scope) atLeastFloat32(x torch.Tensor) torch.Tensor {
	if s.is16Bit(x) {
		return s.To(x, Float32)
	}
	return x
}

// castLike casts the parameter p to x's dtype. An undefined p, such as a missing bias, stays undefined.
func (s *Scope) castLike(p, x torch.Tensor) torch.Tensor {
	if s.err != nil || !Defined(p) || !Defined(x) {
		return p
	}
	return s.To(p, x.Dtype())
}

// MaxPool2d returns the maximum over windows of x [N C H W].
func (s *Scope) MaxPool2d(x torch.Tensor, kernel, stride, padding int64) torch.Tensor {
	if y, ok := s.tryFusedGPULayer("mp::fused_max_pool", x, kernel, stride, padding); ok {
		return y
	}
	if y, ok := s.PackedPool(x, Pooling{Kernel: kernel, Stride: stride, Padding: padding}); ok {
		return y
	}
	return s.callGotorch("max_pool2d", []torch.Tensor{x}, func() torch.Tensor {
		return F.MaxPool2d(x, []int64{kernel, kernel}, []int64{stride, stride}, []int64{padding, padding}, []int64{1, 1}, false)
	}, []int64{kernel, kernel}, []int64{stride, stride}, []int64{padding, padding})
}

// AvgPool2d returns the mean over windows of x [N C H W]. A partial window at the bottom or right
// edge averages only its valid elements (ceil_mode).
func (s *Scope) AvgPool2d(x torch.Tensor, kernel, stride int64) torch.Tensor {
	return s.Call("avg_pool2d", x, []int64{kernel, kernel}, []int64{stride, stride}, []int64{0, 0}, true, false)
}

// GlobalAvgPool returns the mean of x [N C H W] over H and W: [N C].
func (s *Scope) GlobalAvgPool(x torch.Tensor) torch.Tensor {
	return s.call("mean.dim", x, []int64{2, 3}, false)
}

// LayerNorm normalises the last dimension of x [... D] (Ba et al., 2016), with w, b [D].
func (s *Scope) LayerNorm(x, w, b torch.Tensor, eps float64) torch.Tensor {
	if s.err != nil || !Defined(w) {
		return s.call("layer_norm", x, []int64{}, w, b, eps)
	}
	return s.Call("layer_norm", x, w.Shape(), s.castLike(w, x), s.castLike(b, x), eps)
}

// Softmax applies the softmax along dimension dim.
func (s *Scope) Softmax(x torch.Tensor, dim int64) torch.Tensor {
	return s.Call("softmax.int", x, dim, nil)
}

// LogSoftmax applies the log-softmax along dimension dim.
func (s *Scope) LogSoftmax(x torch.Tensor, dim int64) torch.Tensor {
	if y, ok := s.tryGuards("log_softmax.int", x, dim); ok {
		return y
	}
	return s.callGotorch("log_softmax", []torch.Tensor{x}, func() torch.Tensor { return x.LogSoftmax(dim) }, dim)
}

// Reduction selects how a loss is reduced over the batch (ATen/core/Reduction.h).
type Reduction int

// The reductions of CrossEntropy: per-sample losses, their mean, or their sum.
const (
	ReduceNone Reduction = 0
	ReduceMean Reduction = 1
	ReduceSum  Reduction = 2
)

// defaultIgnoreIndex is PyTorch's default ignore_index, which matches no label.
const defaultIgnoreIndex = -100

// CrossEntropy returns the loss of logits [N K] for target, which holds int64 labels [N] or
// probabilities [N K]. It computes in at least float32. Label smoothing moves the fraction
// smoothing, in [0, 1), of the target to the uniform distribution (Szegedy et al., 2015).
func (s *Scope) CrossEntropy(logits, target torch.Tensor, smoothing float64, r Reduction) torch.Tensor {
	return s.call("cross_entropy_loss", s.atLeastFloat32(logits), target, nil, int(r), defaultIgnoreIndex, smoothing)
}

// Attention returns softmax(q kT / sqrt(D)) v for q, k, v [... T D] (Vaswani et al., 2017). On a
// CPU, 16-bit inputs are computed in float32: libtorch's bfloat16 backward pass is four times
// slower, even on a Zen 4 with native bfloat16.
func (s *Scope) Attention(q, k, v torch.Tensor) torch.Tensor {
	attend := func(s *Scope, q torch.Tensor) torch.Tensor {
		return s.Call("scaled_dot_product_attention", q, s.castLike(k, q), s.castLike(v, q))
	}
	if s.is16Bit(q) && s.device.IsCPU() {
		return s.inFloat32(q, attend)
	}
	return attend(s, q)
}

// AttentionWeights returns softmax(q kT / sqrt(D)) [... T T] for q, k [... T D]: the weights that
// Attention applies to v.
func (s *Scope) AttentionWeights(q, k torch.Tensor) torch.Tensor {
	return s.Run(func(c *Scope) torch.Tensor {
		if c.err != nil || !Defined(q) || !Defined(k) {
			return c.MatMul(q, k)
		}
		scores := c.MatMul(q, c.call("transpose.int", k, -2, -1))
		return c.Softmax(c.Scale(scores, 1/math.Sqrt(float64(q.Shape()[len(q.Shape())-1]))), -1)
	})
}

// Interpolate resizes x [N C H W] to size bilinearly, with half-pixel centres.
func (s *Scope) Interpolate(x torch.Tensor, size [2]int64) torch.Tensor {
	return s.Call("upsample_bilinear2d", x, size[:], false)
}
