package ops

import torch "github.com/wangkuiyi/gotorch"

// WithTunedGPULayers is like Run, but on a GPU the batch norms, layer scales and max pools that f calls use mp's fused kernels
// (csrc/fusedgpu.cc) for channels-last inputs, and float32 attention is fused. They move less memory than libtorch's layers
// and round differently. It has no effect on a CPU, under WithDoubleBackward, or after Device.DisableKernels.
func (s *Scope) WithTunedGPULayers(f func(c *Scope) torch.Tensor) torch.Tensor {
	return s.Run(func(c *Scope) torch.Tensor {
		c.tunedGPULayers = true
		return f(c)
	})
}

// UsesTunedGPULayers reports whether WithTunedGPULayers is in effect.
func (s *Scope) UsesTunedGPULayers() bool {
	d := s.device
	return s.tunedGPULayers && !d.IsCPU() && !d.doubleBackward && d.recorder == nil
}

// Fork returns x for the second of two layers that read it, such as a residual block's shortcut. If a fused GPU layer
// computed x, the result is an alias, and that layer's backward kernel adds the two gradients. The gradient with
// respect to x itself then lacks the alias's part. Otherwise the result is x.
func (s *Scope) Fork(x torch.Tensor) torch.Tensor {
	if !s.UsesTunedGPULayers() {
		return x
	}
	return s.call("mp::fork", x)
}

// tryFusedGPULayer runs an operation of csrc/fusedgpu.cc. ok is false if the caller must use libtorch's layers.
func (s *Scope) tryFusedGPULayer(name string, args ...any) (y torch.Tensor, ok bool) {
	if !s.UsesTunedGPULayers() {
		return torch.Tensor{}, false
	}
	y = s.callMulti(name, 1, args...)[0]
	return y, Defined(y) || s.err != nil
}

// tryFusedGPUNorm is tryFusedNorm on a GPU.
func (s *Scope) tryFusedGPUNorm(x torch.Tensor, n Norm, residual torch.Tensor, training bool, activation int) (y torch.Tensor, ok bool) {
	if !s.UsesTunedGPULayers() {
		return torch.Tensor{}, false
	}

	from, isCovered := s.findSources(n.Weight, n.Bias, n.Mean, n.Var)
	key := derivation{from: from, eps: n.constants().Eps}
	usesCache := isCovered && !training
	var known torch.Tensor
	if usesCache {
		known = s.weights.derived[key]
	}

	out := s.callMulti("mp::fused_batch_norm", 2, x, n.Weight, n.Bias, n.Mean, n.Var, &residual,
		training, n.constants().Momentum, n.constants().Eps, activation, &known)
	y = out[0]
	constants := out[1]
	if usesCache && !Defined(known) {
		s.weights.store(s, key, constants)
	}
	return y, Defined(y) || s.err != nil
}

// LayerScale returns x * scale + residual for a scale of C elements (Touvron et al., 2021). x is [N C H W] if isImages, and
// otherwise [... C].
func (s *Scope) LayerScale(x, scale, residual torch.Tensor, isImages bool) torch.Tensor {
	if y, ok := s.tryFusedGPULayer("mp::fused_layer_scale", x, scale, residual, isImages); ok {
		return y
	}
	shape := []int64{-1}
	if isImages {
		shape = []int64{-1, 1, 1}
	}
	return s.Run(func(c *Scope) torch.Tensor {
		return c.call("addcmul", residual, x, c.Reshape(c.castLike(scale, x), shape...))
	})
}
