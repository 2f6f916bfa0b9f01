package attack

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// course reproduces the attack of the MiniPlaces course exactly. It works in normalised units and
// does not clip pixels to their range. Each signed gradient step decreases the cross-entropy of the
// currently least confident class. The boolean fields select variants.
type course struct {
	eps, step     float64 // in normalised units
	steps         int
	mostConfident bool // use the most confident class instead of the least confident one
	fixedLabel    bool // keep the class selected on the clean image
	ascend        bool // increase the loss instead of decreasing it
}

func newCourse(o Options) Attack {
	return course{
		eps: o.Eps, step: o.stepSize(), steps: o.Steps, mostConfident: o.MostConfident, fixedLabel: o.FixedLabel, ascend: o.Ascend,
	}
}

// Perturb implements Attack. The victim must be a *Net, because eps and the step size are in its
// normalised units. The result may be outside [0, 1].
func (a course) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	net, ok := v.(*Net)
	if !ok {
		return Result{}, fmt.Errorf("attack: course needs a network whose normalisation is known, not %T: %w", v, ErrConfig)
	}
	backbone := victimFunc(net.forwardNormalized)
	if net.Resize != nil {
		backbone = func(s *ops.Scope, z torch.Tensor) torch.Tensor { return net.Logits(s, net.Denormalize(s, z)) }
	}

	return runOnBatch(ctx, s, backbone, b, Untargeted, func(c *ops.Scope, bs *batchState) torch.Tensor {
		start := net.Normalize(c, bs.x)
		var z ownedTensor
		defer z.free()
		z.set(c, cloneTensor(c, start))

		var labels []int64
		var lossFn lossFunc = func(s *ops.Scope, logits torch.Tensor) torch.Tensor {
			if labels == nil || !a.fixedLabel {
				labels = a.selectLabels(bs.readLogits(s, logits))
			}
			if len(labels) == 0 {
				return torch.Tensor{}
			}
			return crossEntropy(labels, !a.ascend)(s, logits)
		}

		box := ops.SignBall{Eps: a.eps, Lo: math.Inf(-1), Hi: math.Inf(1)}
		for range a.steps {
			d := c.Child()
			z.set(d, d.SignStep(z.tensor, bs.lossAndGrad(d, z.tensor, lossFn).grad, start, a.step, box))
			d.Close()
		}
		return net.Denormalize(c, z.tensor)
	})
}

// selectLabels returns the least confident class of each row, or the most confident one.
func (a course) selectLabels(logits [][]float64) []int64 {
	out := make([]int64, len(logits))
	for i, row := range logits {
		if a.mostConfident {
			out[i] = int64(argmax(row))
		} else {
			out[i] = int64(argmin(row))
		}
	}
	return out
}
