package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Infidelity scores an attribution by how well it predicts the effect of small perturbations I on
// the label's logit f. It is the mean of (I . attribution - (f(x) - f(x - I)))^2 (Yeh et al., 2019,
// definition 2.1). Lower is better.
type Infidelity struct {
	Samples int     // perturbations per image
	Noise   float64 // standard deviation of the Gaussian perturbations, in normalised units
	// Scaled multiplies the attribution by its least-squares optimal factor, so that methods with
	// different units are comparable.
	Scaled bool
}

// Measure returns each sample's infidelity for an attribution [N 3 H W] or [N 1 h w]. It makes
// Samples + 1 forward passes.
func (f Infidelity) Measure(s *ops.Scope, n Network, b Batch, attribution torch.Tensor) []float64 {
	c := s.Child()
	defer c.Close()
	if c.Err() != nil {
		return nil
	}

	shape := b.Images.Shape()
	attribution = resizeTo(c, attribution, [2]int64{shape[2], shape[3]})
	cleanLogits := ops.Values[float64](c, labelLogits(c, n, b.Images, b.Labels))
	out := make([]float64, len(b.Labels))
	predicted := make([][]float64, f.Samples)
	actual := make([][]float64, f.Samples)
	for i := range f.Samples {
		predicted[i], actual[i] = f.samplePerturbation(c, n, b, attribution, i)
		if c.Err() != nil {
			return nil
		}
		for j := range actual[i] {
			actual[i][j] = cleanLogits[j] - actual[i][j]
		}
	}

	for j := range out {
		factor := 1.0
		if f.Scaled {
			var cross, square float64
			for i := range f.Samples {
				cross += predicted[i][j] * actual[i][j]
				square += predicted[i][j] * predicted[i][j]
			}
			factor = 0
			if square > 0 {
				factor = cross / square
			}
		}
		for i := range f.Samples {
			d := factor*predicted[i][j] - actual[i][j]
			out[j] += d * d / float64(f.Samples)
		}
	}
	return out
}

// samplePerturbation generates perturbation i. It returns the logit change that the attribution
// predicts, and the actual logits of the labels.
func (f Infidelity) samplePerturbation(s *ops.Scope, n Network, b Batch, attribution torch.Tensor, i int) (predicted, logits []float64) {
	c := s.Child()
	defer c.Close()
	noise := c.Scale(c.Normal(b.Images, c.Keys(deriveKeys(b.Keys, streamInfidelity, i))), f.Noise)
	predicted = ops.Values[float64](c, c.Sum(c.Mul(noise, attribution), 1, 2, 3))
	logits = ops.Values[float64](c, labelLogits(c, n, c.Sub(b.Images, noise), b.Labels))
	return predicted, logits
}
