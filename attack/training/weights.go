package training

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// PerturbWeights applies one step of adversarial weight perturbation (Wu et al., "Adversarial Weight
// Perturbation Helps Robust Generalization", 2020, equation 10, as in the reference
// implementation). Each parameter with at least two dimensions moves along its gradient by gamma
// times its own l2 norm. grads [params.Len()] has the layout of params. The caller must restore the
// weights.
func PerturbWeights(s *ops.Scope, params *ops.Flat, grads torch.Tensor, gamma float64) {
	s.NoGrad(func() {
		c := s.Child()
		defer c.Close()
		norm := func(x torch.Tensor) torch.Tensor { return c.Sqrt(c.Sum(c.Mul(x, x))) }
		for _, p := range params.Params() {
			if len(p.Shape) < 2 {
				continue
			}
			offset, n := params.Span(p)
			w := c.Narrow(params.Buffer(), 0, offset, n)
			g := c.Narrow(grads, 0, offset, n)
			scale := c.Scale(c.Div(norm(w), c.Offset(norm(g), normEps)), gamma)
			c.AddInPlace(w, c.Mul(g, scale))
		}
	})
}

// normEps avoids a division by zero.
const normEps = 1e-20
