// Package training implements the methods of adversarial training: the attack that perturbs a
// batch, and the loss on the result. It works on tensors only and has no dataset, optimizer or
// worker.
//
// It imports only attack, ops and gotorch's tensor type. Start reading at New. loss.go has the
// losses, weights.go adversarial weight perturbation, and signs.go the storage format of free
// adversarial training's perturbation.
package training

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/ops"
)

// Legend: N images, K classes.

// Strategies that New accepts.
const (
	PGD    = "pgd"     // Madry et al., "Towards Deep Learning Models Resistant to Adversarial Attacks", 2018
	APGD   = "apgd"    // Singh et al., "Revisiting Adversarial Training for ImageNet", 2023
	FGSMRS = "fgsm-rs" // Wong et al., "Fast is better than free", 2020
	NFGSM  = "nfgsm"   // de Jorge et al., "Make Some Noise", 2022
	Free   = "free"    // Shafahi et al., "Adversarial Training for Free!", 2019; the caller's training loop is the attack
	TRADES = "trades"  // Zhang et al., "Theoretically Principled Trade-off between Robustness and Accuracy", 2019
	MART   = "mart"    // Wang et al., "Improving Adversarial Robustness Requires Revisiting Misclassified Examples", 2020
)

// Config selects an adversarial training method and its hyperparameters.
type Config struct {
	Strategy  string
	Norm      attack.Norm
	Start     attack.Start
	KeepBest  bool    // use each sample's iterate of highest loss instead of the last
	Eps       float64 // radius, for pixels in [0, 1]
	StepSize  float64 // attack step size at radius Eps
	Steps     int     // attack steps
	Beta      float64 // weight of the robust term of TRADES and MART
	Smoothing float64 // label smoothing, in [0, 1)
}

// Method is a validated Config. It is stateless.
type Method struct{ Config }

// New validates c and returns its Method.
func New(c Config) (*Method, error) {
	r := &Method{c}
	validBeta := c.Beta >= 0 && !math.IsInf(c.Beta, 0)
	validSmoothing := c.Smoothing >= 0 && c.Smoothing < 1
	switch {
	case !validBeta || !validSmoothing:
		return nil, fmt.Errorf("adversarial training %s: invalid beta %g or label smoothing %g: %w",
			c.Strategy, c.Beta, c.Smoothing, attack.ErrConfig)
	case !(c.Eps > 0):
		return nil, fmt.Errorf("adversarial training %s: eps %g: want a positive number: %w", c.Strategy, c.Eps, attack.ErrConfig)
	case c.Strategy == Free:
		return r, nil
	}
	_, err := r.Attack(c.Eps)
	return r, err
}

// Attack returns the attack for a positive radius eps, with the step size scaled in proportion. As
// in the reference implementations, it never stops early. Free has no separate attack.
func (r *Method) Attack(eps float64) (*attack.Static, error) {
	name, o := r.options(eps)
	if name == "" {
		return nil, fmt.Errorf("adversarial training %q: unknown strategy, or one without a separate attack: %w",
			r.Strategy, attack.ErrConfig)
	}
	a, err := attack.NewStatic(name, o)
	if err != nil {
		return nil, fmt.Errorf("adversarial training %s: %w", r.Strategy, err)
	}
	a.KeepBest = r.KeepBest
	return a, nil
}

// options returns the name and options of the attack for radius eps. The name is empty if the
// strategy has no attack.
func (r *Method) options(eps float64) (name string, o attack.Options) {
	o = attack.Options{Norm: r.Norm, Eps: eps, Steps: r.Steps, StepSize: r.StepSize * eps / r.Eps, Start: r.Start}
	switch r.Strategy {
	case PGD, MART:
		return "pgd", o
	case TRADES:
		o.Loss = attack.KL
		return "pgd", o
	case APGD:
		return "apgd-ce", o
	case FGSMRS, NFGSM:
		return r.Strategy, o
	}
	return "", o
}

// Warnings returns the warnings about the attack's options; see attack.Options.Warnings.
func (r *Method) Warnings() []string {
	name, o := r.options(r.Eps)
	return o.Warnings(name)
}

// NeedsCleanLogits reports whether the loss also needs the logits of the clean images.
func (r *Method) NeedsCleanLogits() bool { return r.Strategy == TRADES || r.Strategy == MART }

// Logits holds the logits [N K] of a batch's clean and attacked images.
type Logits struct {
	Clean    torch.Tensor // required for TRADES and MART; otherwise it may be undefined
	Attacked torch.Tensor
}

// Loss returns the mean loss of a batch as a scalar in at least float32. classes holds labels,
// int64 [N], or, except for MART, soft targets [N K].
func (r *Method) Loss(s *ops.Scope, z Logits, classes torch.Tensor) torch.Tensor {
	switch r.Strategy {
	case TRADES:
		return tradesLoss(s, z, classes, r.Beta, r.Smoothing)
	case MART:
		return martLoss(s, z, classes, r.Beta)
	}
	return s.CrossEntropy(z.Attacked, classes, r.Smoothing, ops.ReduceMean)
}
