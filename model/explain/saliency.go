package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Saliency is the absolute input gradient of the label's cross-entropy, maximised over the
// channels. It follows Simonyan et al., 2013, section 3.1, but uses the loss instead of the logit,
// like the MiniPlaces reference implementation. The loss is summed over the batch, so that the maps
// are independent of the batch size; the reference's mean divides them by N.
type Saliency struct{ anyNetwork }

// Attribute returns the maps [N 1 H W].
func (Saliency) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		leaf := c.Leaf(b.Images)
		labels := ops.From(c, b.Labels, int64(len(b.Labels)))
		loss := c.CrossEntropy(n.Logits(c, leaf, nil), labels, 0, ops.ReduceSum)
		return c.Largest(c.Abs(c.Grad(loss, leaf)[0]), 1)
	})
}
