package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ascentFromOptions returns the gradient ascent that o describes.
func ascentFromOptions(o Options) ascent {
	a := ascent{
		ball: ball{o.Norm, o.Eps}, steps: o.Steps, stepSize: o.stepSize(), restarts: max(o.Restarts, 1), goal: o.Goal, loss: o.Loss,
		decay: o.Decay, eot: max(o.EOT, 1), earlyStop: o.EarlyStop,
	}
	switch o.Start {
	case StartUniform:
		a.start = a.ball.randomStart
	case StartNormal:
		a.start = func(s *ops.Scope, x0 torch.Tensor, draws startDraws) torch.Tensor {
			return a.ball.project(s, s.Add(x0, s.Scale(s.Normal(x0, draws.keys), normalStartStd)), x0)
		}
	}
	return a
}

// normalStartStd is the standard deviation of StartNormal's noise.
const normalStartStd = .001

// newPGD returns projected gradient descent (Madry et al., "Towards Deep Learning Models Resistant
// to Adversarial Attacks", 2018). Without a random start it is BIM (Kurakin et al., "Adversarial
// examples in the physical world", 2017).
func newPGD(o Options) Attack { return ascentFromOptions(o) }

// newEOTPGD returns PGD with the gradient averaged over several passes, for randomised networks
// (Athalye et al., "Obfuscated Gradients Give a False Sense of Security", 2018).
func newEOTPGD(o Options) Attack {
	a := ascentFromOptions(o)
	a.earlyStop = false // one pass of a randomised network does not show that a sample is fooled
	return a
}
