package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// InputXGradient is the gradient of the label's logit times the image (Shrikumar et al., 2016). To
// first order, it is each value's contribution to the logit, relative to the mean colour.
type InputXGradient struct{ anyNetwork }

// Attribute returns [N 3 H W].
func (InputXGradient) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		return c.Mul(b.Images, logitGradient(c, n, b.Images, b.Labels, nil))
	})
}
