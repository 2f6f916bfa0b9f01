package explain

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// IntegratedGradients is the image times the mean gradient of the label's logit along the straight
// path from the baseline to the image (Sundararajan et al., 2017). The baseline is 0, the mean
// colour. The integral uses Gauss-Legendre quadrature.
type IntegratedGradients struct {
	anyNetwork
	Steps int // quadrature points
}

// Attribute returns [N 3 H W].
func (g IntegratedGradients) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	points, weights := gaussLegendre(g.Steps)
	return s.Run(func(c *ops.Scope) torch.Tensor {
		var sum torch.Tensor
		for i, alpha := range points {
			sum = c.Run(func(c *ops.Scope) torch.Tensor {
				term := c.Scale(logitGradient(c, n, c.Scale(b.Images, alpha), b.Labels, nil), weights[i])
				if i == 0 {
					return term
				}
				return c.Add(sum, term)
			})
			c.FreeExcept(sum)
		}
		return c.Mul(b.Images, sum)
	})
}

// Gap measures the violation of the completeness axiom (Sundararajan et al., 2017, section 3).
type Gap struct {
	Sum  float64 // of the attribution
	Want float64 // the label's logit at the image minus that at the baseline
}

// Relative returns the gap as a fraction of Want.
func (g Gap) Relative() float64 { return math.Abs(g.Sum-g.Want) / math.Abs(g.Want) }

// Completeness returns each sample's Gap for an attribution [N 3 H W].
func Completeness(s *ops.Scope, n Network, b Batch, attribution torch.Tensor) []Gap {
	c := s.Child()
	defer c.Close()
	sums := ops.Values[float64](c, c.Sum(attribution, 1, 2, 3))
	atImage := ops.Values[float64](c, labelLogits(c, n, b.Images, b.Labels))
	atBaseline := ops.Values[float64](c, labelLogits(c, n, c.Scale(b.Images, 0), b.Labels))
	if c.Err() != nil {
		return nil
	}
	out := make([]Gap, len(sums))
	for i := range out {
		out[i] = Gap{Sum: sums[i], Want: atImage[i] - atBaseline[i]}
	}
	return out
}

// gaussLegendre returns the n points in (0, 1) and weights of Gauss-Legendre quadrature, which is
// exact for polynomials of degree below 2n. It finds the roots of the Legendre polynomial by
// Newton's method (Press et al., Numerical Recipes, 4.6).
func gaussLegendre(n int) (points, weights []float64) {
	points = make([]float64, n)
	weights = make([]float64, n)
	for i := range (n + 1) / 2 {
		z := math.Cos(math.Pi * (float64(i) + .75) / (float64(n) + .5))
		slope := 0.0
		for range 100 {
			p, prev := 1.0, 0.0 // Legendre polynomials of consecutive degrees at z
			for j := range n {
				p, prev = (float64(2*j+1)*z*p-float64(j)*prev)/float64(j+1), p
			}
			slope = float64(n) * (z*p - prev) / (z*z - 1)
			step := p / slope
			z -= step
			if math.Abs(step) < 1e-15 {
				break
			}
		}
		w := 1 / ((1 - z*z) * slope * slope)
		points[i] = (1 - z) / 2
		points[n-1-i] = (1 + z) / 2
		weights[i] = w
		weights[n-1-i] = w
	}
	return points, weights
}
