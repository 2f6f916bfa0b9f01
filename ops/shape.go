package ops

import torch "github.com/wangkuiyi/gotorch"

// Reshape returns x in another shape; one dimension may be -1.
func (s *Scope) Reshape(x torch.Tensor, shape ...int64) torch.Tensor {
	return s.call("reshape", x, shape)
}

// Permute reorders the dimensions of x.
func (s *Scope) Permute(x torch.Tensor, dims ...int64) torch.Tensor {
	return s.call("permute", x, dims)
}

// Narrow returns the range [start, start+length) of x along dimension dim.
func (s *Scope) Narrow(x torch.Tensor, dim, start, length int64) torch.Tensor {
	return s.call("narrow", x, dim, start, length)
}

// ViewAs reinterprets x's memory as dtype d, scaling the last dimension accordingly. x must be
// aligned for d.
func (s *Scope) ViewAs(x torch.Tensor, d DType) torch.Tensor { return s.call("view.dtype", x, d) }

// Flip mirrors x along the dimensions dims.
func (s *Scope) Flip(x torch.Tensor, dims ...int64) torch.Tensor { return s.call("flip", x, dims) }

// Pad pads x with zeros. widths are (left, right) for the last dimension, then for the one before
// it, and so on.
func (s *Scope) Pad(x torch.Tensor, widths ...int64) torch.Tensor {
	return s.call("constant_pad_nd", x, widths)
}

// Unbind splits x along its first dimension into n tensors.
func (s *Scope) Unbind(x torch.Tensor, n int) []torch.Tensor {
	out := make([]torch.Tensor, n)
	for i := range out {
		out[i] = s.call("select.int", x, 0, i)
	}
	return out
}

// Concat concatenates tensors along dimension dim.
func (s *Scope) Concat(dim int64, xs ...torch.Tensor) torch.Tensor { return s.call("cat", xs, dim) }

// MatMul is the matrix product of the last two dimensions, broadcast over the others.
func (s *Scope) MatMul(a, b torch.Tensor) torch.Tensor {
	isValid := s.err == nil && Defined(a) && Defined(b)
	if !isValid || a.Dtype() != b.Dtype() { // libtorch reports the error
		return s.call("matmul", a, b)
	}
	// The product runs in float32 on a CPU without instructions for a's 16-bit dtype.
	return s.withEmulatedPrecision(a, func(s *Scope, a torch.Tensor) torch.Tensor { return s.call("matmul", a, s.castLike(b, a)) })
}

// Sum returns the sum over dims, or over all elements if dims is empty.
func (s *Scope) Sum(x torch.Tensor, dims ...int64) torch.Tensor {
	if len(dims) == 0 {
		return s.callGotorch("sum", []torch.Tensor{x}, func() torch.Tensor { return torch.Sum(x) })
	}
	return s.call("sum.dim_IntList", x, dims)
}

// Mean returns the mean over dims, or over all elements if dims is empty.
func (s *Scope) Mean(x torch.Tensor, dims ...int64) torch.Tensor {
	if len(dims) == 0 {
		return s.callGotorch("mean", []torch.Tensor{x}, func() torch.Tensor { return x.Mean() })
	}
	return s.call("mean.dim", x, dims)
}

// TopK returns the k largest elements along the last dimension in descending order, and their int64
// indices.
func (s *Scope) TopK(x torch.Tensor, k int64) (values, indices torch.Tensor) {
	out := s.callMulti("topk", 2, x, k)
	return out[0], out[1]
}
