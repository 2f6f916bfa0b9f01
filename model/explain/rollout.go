package explain

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Rollout is attention rollout (Abnar & Zuidema, 2020, section 3). It multiplies (A + I) / 2 over
// all layers, where A is the attention averaged over heads and I represents the residual
// connection. It then averages over output tokens, as the classifier does. It does not depend on
// the label.
type Rollout struct{}

// Check requires a network with attention layers.
func (Rollout) Check(n Network) error {
	if !n.Traits().Attention {
		return fmt.Errorf("%w: rollout: the network has no attention layers; use gradcam", ErrConfig)
	}
	return nil
}

// Attribute returns [N 1 h w], with one value per patch. Each map sums to 1.
func (Rollout) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		samples := int64(len(b.Labels))
		var flow torch.Tensor // [N T T]: the product so far, from output tokens to input patches
		gridSize := int64(0)
		c.NoGrad(func() {
			n.Logits(c, b.Images, &Probe{Attention: func(_ *ops.Scope, name string, weights torch.Tensor) {
				flow = c.Run(func(c *ops.Scope) torch.Tensor {
					a := expandWindows(c, c.Mean(weights, 1), samples)
					if c.Err() != nil {
						return a
					}
					t := a.Shape()[1]
					gridSize = int64(math.Round(math.Sqrt(float64(t))))
					if gridSize*gridSize != t {
						c.Fail(fmt.Errorf("rollout: %s has %d tokens, which do not form a square grid", name, t))
						return a
					}
					a = c.Scale(c.Add(a, c.To(identity(c, t), a.Dtype())), .5)
					if !ops.Defined(flow) {
						return a
					}
					return c.MatMul(a, flow)
				})
			}})
		})
		if c.Err() == nil && !ops.Defined(flow) {
			c.Fail(fmt.Errorf("rollout: the forward pass reached no attention layer"))
		}
		return c.Reshape(c.Mean(flow, 1), samples, 1, gridSize, gridSize)
	})
}

// expandWindows converts windowed attention [B t t] to attention over the full token grid [N T T],
// which is zero between windows.
func expandWindows(s *ops.Scope, a torch.Tensor, samples int64) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	windows := a.Shape()[0] / samples
	t := a.Shape()[1]
	if windows == 1 {
		return a
	}
	r := int64(math.Round(math.Sqrt(float64(windows)))) // windows per row
	w := int64(math.Round(math.Sqrt(float64(t))))       // tokens per window row
	a = s.Reshape(a, samples, r, r, 1, 1, w, w, w, w)   // query window row and column, key window row and column, tokens
	blockDiagonal := s.To(s.Reshape(identity(s, r*r), 1, r, r, r, r, 1, 1, 1, 1), a.Dtype())
	a = s.Permute(s.Mul(a, blockDiagonal), 0, 1, 5, 2, 6, 3, 7, 4, 8)
	return s.Reshape(a, samples, windows*t, windows*t)
}

// identity returns the identity matrix [T T].
func identity(s *ops.Scope, t int64) torch.Tensor {
	v := make([]float32, t*t)
	for i := range t {
		v[i*t+i] = 1
	}
	return ops.From(s, v, t, t)
}
