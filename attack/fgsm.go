package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// newFGSM returns FGSM (Goodfellow et al., "Explaining and Harnessing Adversarial Examples", 2015):
// one step of size eps along the gradient's sign, or along its direction in l2.
func newFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.steps = 1
	a.stepSize = o.Eps
	a.earlyStop = false
	return a
}

// newRFGSM returns R+FGSM (Tramèr et al., "Ensemble Adversarial Training", 2018): a random step
// alpha sign(noise), then an FGSM step of size eps - alpha. o.StepSize is eps - alpha.
func newRFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.earlyStop = false
	alpha := o.Eps - a.stepSize
	a.start = func(s *ops.Scope, x0 torch.Tensor, draws startDraws) torch.Tensor {
		return s.Clamp(s.Add(x0, s.Scale(s.Sign(s.Normal(x0, draws.keys)), alpha)), 0, 1)
	}
	return a
}

// newFGSMRS returns FGSM with a random start (Wong et al., "Fast is better than free", 2020): a
// uniform start in the ball, then a step of 1.25 eps.
func newFGSMRS(o Options) Attack {
	a := ascentFromOptions(o)
	a.steps = 1
	a.earlyStop = false
	return a
}

// newNFGSM returns N-FGSM (de Jorge et al., "Make Some Noise", 2022): uniform noise of up to 2 eps,
// then an FGSM step without projection. Its result is within 3 eps.
func newNFGSM(o Options) Attack {
	a := ascentFromOptions(o)
	a.steps = 1
	a.earlyStop = false
	a.unbounded = true
	a.start = ball{Linf, 2 * o.Eps}.randomStart
	return a
}

func singleStepCost(o Options) Cost {
	restarts := max(o.Restarts, 1)
	return Cost{Forwards: 2 + restarts, Gradients: restarts * max(o.EOT, 1)}
}
