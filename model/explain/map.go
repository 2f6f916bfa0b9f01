package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Map reduces an attribution to one value per pixel, [N 1 H W]. Of three channels it takes the
// largest absolute value, as the course's reference implementation does. A lower resolution is upsampled
// bilinearly to size.
func Map(s *ops.Scope, attribution torch.Tensor, size [2]int64) torch.Tensor {
	if s.Err() != nil || !ops.Defined(attribution) {
		return torch.Tensor{}
	}
	shape := attribution.Shape()
	if shape[1] != 1 {
		return s.Run(func(c *ops.Scope) torch.Tensor { return c.Largest(c.Abs(attribution), 1) })
	}
	return resizeTo(s, attribution, size)
}

// resizeTo resizes an attribution [N C h w] to size, unless it has that size already.
func resizeTo(s *ops.Scope, attribution torch.Tensor, size [2]int64) torch.Tensor {
	if s.Err() != nil || !ops.Defined(attribution) {
		return torch.Tensor{}
	}
	if shape := attribution.Shape(); shape[2] == size[0] && shape[3] == size[1] {
		return attribution
	}
	return s.Interpolate(attribution, size)
}
