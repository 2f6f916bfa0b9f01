package explain

import (
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// GuidedBackprop is the gradient of the label's logit through ReLUs that also block negative
// gradients (Springenberg et al., 2014). It mostly shows the image's edges and depends little on
// the weights; see RankCorrelation.
type GuidedBackprop struct{}

// Check requires a network with ReLUs.
func (GuidedBackprop) Check(n Network) error {
	if !n.Traits().ReLU {
		return fmt.Errorf("%w: guidedbackprop: the network has no ReLUs; use saliency or integratedgradients", ErrConfig)
	}
	return nil
}

// Attribute returns [N 3 H W].
func (GuidedBackprop) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	return logitGradient(s, n, b.Images, b.Labels, &Probe{
		ReLU: func(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.GuidedReLU(x) },
	})
}
