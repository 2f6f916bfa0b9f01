package attack

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// definition describes one attack.
type definition struct {
	name        string
	description string
	defaults    Options
	norms       []Norm // the supported norms
	goals       []Goal // the supported goals
	build       func(Options) Attack
}

// defaultEps is the customary l-infinity radius for images.
const defaultEps = 8. / 255

// table returns the definitions of all attacks.
func table() []definition {
	const eps = defaultEps
	linf, linfL2, allNorms := []Norm{Linf}, []Norm{Linf, L2}, []Norm{Linf, L2, L1}
	untargeted, allGoals := []Goal{Untargeted}, []Goal{Untargeted, LeastLikely, Targeted, RandomTarget}
	return []definition{
		{"course", "the MiniPlaces course's PGD, in normalised units",
			Options{Eps: .1, Steps: 10, StepSize: .01}, linf, untargeted, newCourse},
		{"fgsm", "one step along the sign of the gradient",
			Options{Eps: eps, Steps: 1}, linfL2, allGoals, newFGSM},
		{"rfgsm", "a random step, then one along the sign of the gradient",
			Options{Eps: eps, Steps: 1, StepSize: eps / 2}, linf, allGoals, newRFGSM},
		{"fgsm-rs", "a uniform random start, then a step of 1.25 eps along the sign of the gradient",
			Options{Eps: eps, Steps: 1, StepSize: 1.25 * eps, Start: StartUniform}, linf, allGoals, newFGSMRS},
		{"nfgsm", "noise of up to 2 eps, then a step of eps along the sign of the gradient; the result may lie outside eps",
			Options{Eps: eps, Steps: 1, StepSize: eps}, linf, allGoals, newNFGSM},
		{"bim", "several small steps along the sign of the gradient",
			Options{Eps: eps, Steps: 10, EarlyStop: true}, linfL2, allGoals, newPGD},
		{"pgd", "bim from a random start",
			Options{Eps: eps, Steps: 20, Start: StartUniform, EarlyStop: true}, linfL2, allGoals, newPGD},
		{"mifgsm", "bim with momentum",
			Options{Eps: eps, Steps: 10, Decay: 1}, linf, allGoals, newMIFGSM},
		{"difgsm", "bim on randomly resized and shifted images",
			Options{Eps: eps, Steps: 10}, linf, allGoals, newDIFGSM},
		{"tifgsm", "difgsm with blurred gradients",
			Options{Eps: eps, Steps: 10}, linf, allGoals, newTIFGSM},
		{"cw", "minimal L2 perturbation, by Adam in tanh space (Carlini & Wagner); --restarts searches for its constant",
			Options{Norm: L2, Eps: 3, Steps: 100, Restarts: 5}, []Norm{L2}, allGoals, newCW},
		{"deepfool", "shortest steps across linearised decision boundaries",
			Options{Norm: L2, Eps: 3, Steps: 50, Classes: 9}, linfL2, untargeted, newDeepFool},
		{"apgd-ce", "Auto-PGD, which adapts its step size, on the cross-entropy",
			Options{Eps: eps, Steps: 100, EarlyStop: true}, allNorms, allGoals, newAPGD},
		{"apgd-dlr", "Auto-PGD on the difference of logits ratio",
			Options{Eps: eps, Steps: 100, Loss: DLR, EarlyStop: true}, allNorms, allGoals, newAPGD},
		{"apgd-t", "Auto-PGD towards each of the most likely wrong classes",
			Options{Eps: eps, Steps: 100, Classes: 9, EarlyStop: true}, allNorms, untargeted, newTargetedAPGD},
		{"fab-t", "FAB: steps to the decision boundary of each of the most likely wrong classes",
			Options{Eps: eps, Steps: 100, Classes: 9, EarlyStop: true}, allNorms, untargeted, newTargetedFAB},
		{"square", "random squares, without gradients; --steps counts queries",
			Options{Eps: eps, Steps: 5000, EarlyStop: true}, allNorms, allGoals, newSquare},
		{"autoattack", "apgd-ce, apgd-t, fab-t and square, one after another",
			Options{Eps: eps, Steps: 100, Classes: 9, EarlyStop: true}, allNorms, untargeted, newAutoAttack},
		{"eotpgd", "PGD with the gradient averaged over several passes, for networks with random operations",
			Options{Eps: eps, Steps: 10, EOT: 2, Start: StartUniform}, linfL2, allGoals, newEOTPGD},
	}
}

// traits are the properties of an attack that the diagnostics rely on.
type traits struct {
	fixedStep bool // it moves at most Steps times StepSize from its start
	whiteBox  bool // it follows gradients to find any misclassification within eps
	// On failure it returns the clean image: always, or only with Options.EarlyStop.
	cleanAlways, cleanOnEarlyStop bool
}

// traitsOf returns the properties of the named attack.
func traitsOf(name string) traits {
	switch name {
	case "fgsm", "rfgsm": // their steps add up to eps by construction
		return traits{whiteBox: true}
	case "course", "fgsm-rs", "nfgsm", "bim", "pgd", "mifgsm", "difgsm", "tifgsm", "eotpgd":
		return traits{fixedStep: true, whiteBox: true}
	case "cw", "deepfool", "fab-t", Custom:
		return traits{whiteBox: true, cleanAlways: true}
	case "apgd-ce", "apgd-dlr", "apgd-t", "autoattack":
		return traits{whiteBox: true, cleanOnEarlyStop: true}
	}
	return traits{}
}

func (t traits) returnsCleanOnFailure(o Options) bool {
	return t.cleanAlways || t.cleanOnEarlyStop && o.EarlyStop
}

// StopsAtBoundary reports whether the named attack stops at the victim's decision boundary. Such
// images rarely transfer to other networks.
func StopsAtBoundary(name string) bool { return IsMinimumNorm(name) || name == "fab-t" }

// SupportsEOT reports whether the named attack uses Options.EOT.
func SupportsEOT(name string) bool {
	return !StopsAtBoundary(name) && name != "course" && name != "square" && name != Custom
}

// SupportsLoss reports whether the named attack maximises the given Options.Loss.
func SupportsLoss(name string, l Loss) bool {
	if name == "apgd-ce" || name == "apgd-dlr" {
		return l != KL
	}
	return SupportsEOT(name) && name != "apgd-t" && name != "autoattack"
}

// Names returns the names that New accepts.
func Names() []string {
	var names []string
	for _, def := range table() {
		names = append(names, def.name)
	}
	return names
}

// Descriptions returns a one-line description of each attack, in the order of Names.
func Descriptions() []string {
	var lines []string
	for _, def := range table() {
		lines = append(lines, def.description)
	}
	return lines
}

func lookup(name string) (definition, error) {
	if name == Custom {
		goals := []Goal{Untargeted, LeastLikely, Targeted, RandomTarget}
		return definition{name: name, defaults: Options{Eps: defaultEps, Steps: 1}, norms: []Norm{Linf, L2, L1}, goals: goals, build: newCustom}, nil
	}
	i := slices.IndexFunc(table(), func(def definition) bool { return def.name == name })
	if i < 0 {
		return definition{}, fmt.Errorf("%w: unknown attack %q: choose one of %s", ErrConfig, name, strings.Join(Names(), ", "))
	}
	return table()[i], nil
}

// Defaults returns the named attack's published options. The l-infinity radius is 8/255.
func Defaults(name string) (Options, error) {
	def, err := lookup(name)
	return def.defaults, err
}

// New validates o and returns the named attack.
func New(name string, o Options) (Attack, error) {
	def, err := lookup(name)
	if err != nil {
		return nil, err
	}
	if err := def.validate(o); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return def.build(o), nil
}

// validate returns an error for options that the attack does not support.
func (def definition) validate(o Options) error {
	positive := func(v float64) bool { return v > 0 && !math.IsInf(v, 0) }
	switch {
	case !positive(o.Eps):
		return fmt.Errorf("%w: eps %g: want a positive number such as 8/255", ErrConfig, o.Eps)
	case o.Steps < 1:
		return fmt.Errorf("%w: %d steps: want at least 1", ErrConfig, o.Steps)
	case o.StepSize < 0 || math.IsInf(o.StepSize, 0) || math.IsNaN(o.StepSize):
		return fmt.Errorf("%w: step size %g: want a positive number, or 0 for 2.5 eps / steps", ErrConfig, o.StepSize)
	case o.Restarts < 0 || o.EOT < 0 || o.Classes < 0:
		return fmt.Errorf("%w: %d restarts, %d averaged gradients, %d classes: none may be negative",
			ErrConfig, o.Restarts, o.EOT, o.Classes)
	case !slices.Contains(def.norms, o.Norm):
		return fmt.Errorf("%w: norm %s is not supported", ErrConfig, o.Norm)
	case !slices.Contains(def.goals, o.Goal):
		return fmt.Errorf("%w: goal %s is not supported: the attack cannot be targeted", ErrConfig, o.Goal)
	case o.Loss == KL && o.Goal != Untargeted:
		return fmt.Errorf("%w: loss kl cannot be targeted", ErrConfig)
	}
	return nil
}
