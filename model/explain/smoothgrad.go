package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// SmoothGrad is the mean gradient of the label's logit over noisy copies of the image (Smilkov et al., 2017).
type SmoothGrad struct {
	anyNetwork
	Samples int     // noisy copies per image
	Noise   float64 // standard deviation of the Gaussian noise, as a fraction of the image's value range
}

// Attribute returns [N 3 H W].
func (g SmoothGrad) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		span := c.Add(c.Largest(b.Images, 1, 2, 3), c.Largest(c.Scale(b.Images, -1), 1, 2, 3)) // [N 1 1 1]
		std := c.Scale(span, g.Noise)
		var sum torch.Tensor
		for i := range g.Samples {
			next := c.Run(func(c *ops.Scope) torch.Tensor {
				noise := c.Normal(b.Images, c.Keys(deriveKeys(b.Keys, streamSmoothGrad, i)))
				grad := logitGradient(c, n, c.Add(b.Images, c.Mul(noise, std)), b.Labels, nil)
				if i == 0 {
					return grad
				}
				return c.Add(sum, grad)
			})
			sum = next
			c.FreeExcept(sum, std)
		}
		return c.Scale(sum, 1/float64(g.Samples))
	})
}
