package eval

import (
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/measure"
	"mp/internal/eval/corruption"
	"mp/internal/eval/smoothing"
	"mp/internal/result"
	"mp/ops"
)

// This file applies randomised smoothing, which certifies an l2 radius within which the prediction under Gaussian
// noise cannot change.

// networkFunc adapts a function to smoothing.Network.
type networkFunc func(s *ops.Scope, x torch.Tensor) torch.Tensor

// Logits implements smoothing.Network.
func (f networkFunc) Logits(s *ops.Scope, x torch.Tensor) torch.Tensor { return f(s, x) }

// certifyImages computes a certified radius for each image, in the first network's input space.
func certifyImages(ctx context.Context, s *Session, e *Ensemble, c Config) (*result.Certified, error) {
	smooth, in := c.Smoothing, s.Networks[0].Transform.Input
	out := &result.Certified{
		Sigma: smooth.Sigma, SelectionSamples: smooth.SelectionSamples, EstimationSamples: smooth.EstimationSamples, Alpha: smooth.Alpha, Seed: c.noiseSeed(),
		Data: s.SHA256,
	}
	bar := s.Progress("certify", int64(len(s.Images))*int64(smooth.SelectionSamples+smooth.EstimationSamples))
	defer bar.Finish()
	net := networkFunc(func(scope *ops.Scope, x torch.Tensor) torch.Tensor {
		if err := ctx.Err(); err != nil {
			scope.Fail(err)
		}
		if scope.Err() != nil {
			return torch.Tensor{}
		}
		bar.Add(x.Shape()[0])
		logits, _ := e.combineLogits(scope, func(scope *ops.Scope, i int) torch.Tensor { return e.networkLogits(scope, i, x, in.Channels) })
		return logits
	})
	err := s.Batches(ctx, 1, func(b Batch) error {
		m := b.Images[0]
		var cert smoothing.Certificate
		err := e.Device.Do(ctx, func(scope *ops.Scope) (err error) {
			scope.NoGrad(func() {
				cert, err = smooth.Certify(scope, net, measure.ImageTensor(scope, b.Pixels[0], in, ops.Float32),
					corruption.Key(out.Seed, m.Name))
			})
			return err
		})
		if err != nil {
			return fmt.Errorf("certify %s: %w", m.Name, err)
		}
		out.Images = append(out.Images, result.CertifiedImage{Image: m.Name, Label: m.Label, Class: cert.Class, Radius: cert.Radius})
		return nil
	})
	fillCertifiedCurve(out, smooth.MaxRadius())
	return out, err
}

// fillCertifiedCurve computes the abstention rate, and the certified accuracy at radii half a sigma
// apart up to largest.
func fillCertifiedCurve(c *result.Certified, largest float64) {
	percent := func(matches func(result.CertifiedImage) bool) float64 {
		n := 0
		for _, i := range c.Images {
			if matches(i) {
				n++
			}
		}
		return 100 * float64(n) / float64(max(len(c.Images), 1))
	}
	c.Abstained = percent(func(i result.CertifiedImage) bool { return i.Class == smoothing.Abstain })
	for k := 0; float64(k)*c.Sigma/2 <= largest; k++ {
		radius := float64(k) * c.Sigma / 2
		top1 := percent(func(i result.CertifiedImage) bool { return i.Class == i.Label && i.Radius >= radius })
		c.Curve = append(c.Curve, result.CertifiedAccuracy{Radius: radius, Top1: top1})
	}
}
