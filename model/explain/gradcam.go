package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// GradCAM is the ReLU of a weighted sum of a layer's feature maps. Each weight is the spatial mean
// of the gradient of the label's logit (Selvaraju et al., 2016, section 3). For a transformer, the
// feature maps are its tokens arranged on their grid.
type GradCAM struct {
	Layer string // target layer; "" selects one
}

// minCAMSize is the size of the feature maps that replace those of a single cell.
const minCAMSize = 4

// TargetLayer returns the name of the chosen layer, or else of the default. If that has no spatial
// extent, it returns the last layer of at least minCAMSize cells a side, or the last of the largest.
func (g GradCAM) TargetLayer(n Network) string {
	all := n.Layers()
	sizes := n.Traits().MapSizes
	if g.Layer != "" || len(all) == 0 {
		return g.Layer
	}
	target := cmp.Or(n.Traits().DefaultLayer, all[len(all)-1])
	if sizes[target] != 1 {
		return target
	}
	for _, layer := range slices.Backward(all) {
		if sizes[target] < minCAMSize && sizes[layer] > sizes[target] {
			target = layer
		}
	}
	return target
}

// Check returns an error if the network does not have the target layer.
func (g GradCAM) Check(n Network) error {
	if len(n.Layers()) == 0 {
		return fmt.Errorf("%w: gradcam: no module of the network returns a feature map that has a gradient: choose another --method", ErrConfig)
	}
	if layer := g.TargetLayer(n); !slices.Contains(n.Layers(), layer) {
		return fmt.Errorf("%w: gradcam: the network has no layer %q: choose one of %s", ErrConfig, layer, strings.Join(n.Layers(), ", "))
	}
	return nil
}

// Attribute returns [N 1 h w], at the layer's resolution.
func (g GradCAM) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	layer := g.TargetLayer(n)
	return s.Run(func(c *ops.Scope) torch.Tensor {
		var maps torch.Tensor // [N C h w], a leaf: nothing before the layer is differentiated
		logits := n.Logits(c, b.Images, &Probe{Layer: func(inner *ops.Scope, name string, y torch.Tensor) torch.Tensor {
			if name != layer {
				return y
			}
			maps = c.Leaf(y)
			return inner.Scale(maps, 1)
		}})
		if c.Err() == nil && !ops.Defined(maps) {
			c.Fail(fmt.Errorf("gradcam: the forward pass did not reach layer %s", layer))
		}
		grads := c.Pullback(logits, oneHot(c, logits, b.Labels), maps)[0]
		var cam torch.Tensor
		if c.Err() != nil {
			return cam
		}
		c.NoGrad(func() {
			shape := maps.Shape()
			weights := c.Reshape(c.Mean(grads, 2, 3), shape[0], shape[1], 1, 1)
			cam = c.ReLU(c.SumKeep(c.Mul(maps, weights), 1))
		})
		return cam
	})
}
