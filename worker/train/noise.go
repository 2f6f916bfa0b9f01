package train

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// noisy adds the job's Gaussian noise to normalised images [N C S S], without clipping, as in Cohen et al. (2019). keys [N] are the batch's.
func (r *Replica) noisy(s *ops.Scope, images, keys torch.Tensor) torch.Tensor {
	if r.Spec.Noise == 0 || s.Err() != nil {
		return images
	}
	var sigma []float64 // the noise is in pixel units
	for _, std := range r.InputSpec.Std {
		sigma = append(sigma, r.Spec.Noise/std)
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		scale := c.To(ops.Constant(c, sigma, 1, int64(len(sigma)), 1, 1), images.Dtype())
		return c.Add(images, c.Mul(c.Normal(images, keys), scale))
	})
}
