// Package training implements adversarial training: which attack a batch gets, and which loss is computed on its images. A
// Recipe is a pure function of tensors: it knows no data set, optimizer or worker.
//
// It imports attack and ops (and gotorch's tensor type) and nothing else of this program. Start reading at Recipe; loss.go
// has the losses, weights.go the perturbation of weights, signs.go the format in which free adversarial training keeps its
// perturbation.
package training

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/ops"
)

// Legend: N images, K classes.

// Strategies that New knows.
const (
	PGD    = "pgd"     // Madry et al., "Towards Deep Learning Models Resistant to Adversarial Attacks", 2018
	APGD   = "apgd"    // Singh et al., "Revisiting Adversarial Training for ImageNet", 2023
	FGSMRS = "fgsm-rs" // Wong et al., "Fast is better than free", 2020
	NFGSM  = "nfgsm"   // de Jorge et al., "Make Some Noise", 2022
	Free   = "free"    // Shafahi et al., "Adversarial Training for Free!", 2019: its attack is the caller's loop
	TRADES = "trades"  // Zhang et al., "Theoretically Principled Trade-off between Robustness and Accuracy", 2019
	MART   = "mart"    // Wang et al., "Improving Adversarial Robustness Requires Revisiting Misclassified Examples", 2020
)

// Config is a way to train.
type Config struct {
	Strategy  string
	Norm      attack.Norm
	Start     attack.Start
	KeepBest  bool    // see attack.Static
	Eps       float64 // radius, of values in [0, 1]
	StepSize  float64 // of the attack at that radius
	Steps     int     // of the attack
	Beta      float64 // weight of the robust term of TRADES and MART
	Smoothing float64 // of labels, share
	PlainLoss bool    // see attack.Options
}

// Recipe is a checked Config. It holds no state.
type Recipe struct{ Config }

// New checks a configuration.
func New(c Config) (*Recipe, error) {
	r := &Recipe{c}
	switch {
	case !(c.Beta >= 0) || math.IsInf(c.Beta, 0) || !(c.Smoothing >= 0 && c.Smoothing < 1):
		return nil, fmt.Errorf("adversarial training %s: invalid beta %g or label smoothing %g: %w", c.Strategy, c.Beta, c.Smoothing, attack.ErrConfig)
	case !(c.Eps > 0):
		return nil, fmt.Errorf("adversarial training %s: eps %g: want a positive number: %w", c.Strategy, c.Eps, attack.ErrConfig)
	case c.Strategy == Free:
		return r, nil
	}
	_, err := r.Attack(c.Eps)
	return r, err
}

// Attack returns the attack for radius eps, above 0; the step size is scaled with it. No sample ends early: every image gets
// all steps, as in the authors' programs. Free has no attack of its own.
func (r *Recipe) Attack(eps float64) (*attack.Static, error) {
	name, o := r.options(eps)
	if name == "" {
		return nil, fmt.Errorf("adversarial training %q: unknown strategy, or one without a separate attack: %w", r.Strategy, attack.ErrConfig)
	}
	a, err := attack.NewStatic(name, o)
	if err != nil {
		return nil, fmt.Errorf("adversarial training %s: %w", r.Strategy, err)
	}
	a.KeepBest = r.KeepBest
	return a, nil
}

// options returns the name and options of the attack for radius eps; no name if the strategy has no attack.
func (r *Recipe) options(eps float64) (name string, o attack.Options) {
	o = attack.Options{Norm: r.Norm, Eps: eps, Steps: r.Steps, StepSize: r.StepSize * eps / r.Eps, Start: r.Start, PlainLoss: r.PlainLoss}
	switch r.Strategy {
	case PGD, MART:
	case APGD:
		return "apgd-ce", o
	case FGSMRS, NFGSM:
		return r.Strategy, o
	case TRADES:
		o.Loss = attack.KL
	default:
		return "", o
	}
	return "pgd", o
}

// Warnings are those of the options of the recipe's attack.
func (r *Recipe) Warnings() []string {
	name, o := r.options(r.Eps)
	return o.Warnings(name)
}

// Weighs says whether the loss compares the attacked images with the clean ones.
func (r *Recipe) Weighs() bool { return r.Strategy == TRADES || r.Strategy == MART }

// Logits are a network's answers to a batch, [N K] each.
type Logits struct {
	Clean    torch.Tensor // where the recipe weighs; else it may be undefined
	Attacked torch.Tensor
}

// Loss returns the mean loss of a batch, a scalar in float32 at least. classes are int64 [N] or, except for MART, soft targets [N K].
func (r *Recipe) Loss(s *ops.Scope, z Logits, classes torch.Tensor) torch.Tensor {
	switch r.Strategy {
	case TRADES:
		return trades(s, z, classes, r.Beta, r.Smoothing)
	case MART:
		return mart(s, z, classes, r.Beta)
	}
	return s.CrossEntropy(z.Attacked, classes, r.Smoothing, ops.ReduceMean)
}
