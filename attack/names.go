package attack

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Start is where an attack begins.
type Start int

// The starts.
const (
	StartClean   Start = iota // at the image
	StartUniform              // at a random point of the ball
	StartNormal               // at Gaussian noise of deviation 0.001, as TRADES does
)

func (s Start) String() string { return [...]string{"clean", "uniform", "normal"}[s] }

// Options are those of all attacks. An attack ignores options that it does not have.
type Options struct {
	Norm     Norm
	Eps      float64 // radius of the ball, values of [0, 1] (course: normalised units); cw and deepfool give up beyond it
	Steps    int     // gradient steps; square: queries
	StepSize float64 // 0: 2.5 Eps / Steps
	Restarts int
	Goal     Goal
	Loss     Loss
	Start    Start
	Decay    float64 // of accumulated gradients
	EOT      int     // gradients averaged for a step
	Classes  int     // wrong classes that apgd-t and fab-t try and deepfool considers
	// Leave ends the attack on a sample when it is first fooled. It is for measuring accuracy: the verdict is the same, and
	// the remaining steps are saved. It must be off in training, where the loss would be smaller.
	Leave bool
	// PlainLoss keeps the cross-entropy and the KL divergence of PGD and its relatives as they are where the softmax saturates, although
	// their gradients vanish there. Jobs of earlier versions set it, to train to the same bits.
	PlainLoss bool `json:",omitempty"`

	Most, Fixed, Ascend bool // course: take the most confident label; keep the first; increase the loss
}

func (o Options) step() float64 {
	if o.StepSize > 0 {
		return o.StepSize
	}
	return 2.5 * o.Eps / float64(max(o.Steps, 1))
}

// row is one attack of the table.
type row struct {
	name     string
	what     string
	defaults Options
	norms    []Norm
	goals    []Goal
	make     func(Options) Attack
}

// eps is the default radius in l-infinity, the usual one for images.
const eps = 8. / 255

func table() []row {
	linf, both, every := []Norm{Linf}, []Norm{Linf, L2}, []Norm{Linf, L2, L1}
	none, any := []Goal{Untargeted}, []Goal{Untargeted, LeastLikely, Given, Drawn}
	return []row{
		{"course", "the MiniPlaces course's PGD, in normalised units", Options{Eps: .1, Steps: 10, StepSize: .01}, linf, none, newCourse},
		{"fgsm", "one step along the sign of the gradient", Options{Eps: eps, Steps: 1}, both, any, fgsm},
		{"rfgsm", "a random step, then one along the sign of the gradient", Options{Eps: eps, Steps: 1, StepSize: eps / 2}, linf, any, rfgsm},
		{"fgsm-rs", "a uniform random start, then a step of 1.25 eps along the sign of the gradient", Options{Eps: eps, Steps: 1, StepSize: 1.25 * eps, Start: StartUniform}, linf, any, fgsmRS},
		{"nfgsm", "noise of up to 2 eps, then a step of eps along the sign of the gradient; the result may lie outside eps", Options{Eps: eps, Steps: 1, StepSize: eps}, linf, any, nfgsm},
		{"bim", "several small steps along the sign of the gradient", Options{Eps: eps, Steps: 10, Leave: true}, both, any, pgd},
		{"pgd", "bim from a random start", Options{Eps: eps, Steps: 20, Start: StartUniform, Leave: true}, both, any, pgd},
		{"mifgsm", "bim with momentum", Options{Eps: eps, Steps: 10, Decay: 1}, linf, any, mifgsm},
		{"difgsm", "bim on randomly resized and shifted images", Options{Eps: eps, Steps: 10}, linf, any, difgsm},
		{"tifgsm", "difgsm with blurred gradients", Options{Eps: eps, Steps: 10}, linf, any, tifgsm},
		{"cw", "minimal L2 perturbation, by Adam in tanh space (Carlini & Wagner); --restarts searches for its constant", Options{Norm: L2, Eps: 3, Steps: 100, Restarts: 5}, []Norm{L2}, any, newCW},
		{"deepfool", "shortest steps across linearised decision boundaries", Options{Norm: L2, Eps: 3, Steps: 50, Classes: 9}, both, none, newDeepFool},
		{"apgd-ce", "Auto-PGD, which adapts its step size, on the cross-entropy", Options{Eps: eps, Steps: 100, Leave: true}, every, any, apgdCE},
		{"apgd-dlr", "Auto-PGD on the difference of logits ratio", Options{Eps: eps, Steps: 100, Loss: DLR, Leave: true}, every, any, apgdCE},
		{"apgd-t", "Auto-PGD towards each of the most likely wrong classes", Options{Eps: eps, Steps: 100, Classes: 9, Leave: true}, every, none, apgdT},
		{"fab-t", "FAB: steps to the decision boundary of each of the most likely wrong classes", Options{Eps: eps, Steps: 100, Classes: 9, Leave: true}, every, none, fabT},
		{"square", "random squares, without gradients; --steps counts queries", Options{Eps: eps, Steps: 5000, Leave: true}, every, any, newSquare},
		{"autoattack", "apgd-ce, apgd-t, fab-t and square, one after another", Options{Eps: eps, Steps: 100, Classes: 9, Leave: true}, every, none, newAutoAttack},
		{"eotpgd", "PGD with the gradient averaged over several passes, for networks with random operations", Options{Eps: eps, Steps: 10, EOT: 2, Start: StartUniform}, both, any, eotPGD},
	}
}

// traits are what the diagnostics may expect of an attack.
type traits struct {
	fixedStep bool // it gets no further than Steps times StepSize from its start
	whiteBox  bool // it follows gradients to find any misclassification within eps
	// cleanAlways and cleanOnLeave: it returns the clean image where it finds nothing, always or with Options.Leave.
	cleanAlways, cleanOnLeave bool
}

func traitsOf(name string) traits {
	switch name {
	case "course":
		return traits{fixedStep: true}
	case "fgsm", "rfgsm": // their steps add up to eps by construction
		return traits{whiteBox: true}
	case "fgsm-rs", "nfgsm", "bim", "pgd", "mifgsm", "difgsm", "tifgsm", "eotpgd":
		return traits{fixedStep: true, whiteBox: true}
	case "cw", "deepfool", "fab-t":
		return traits{whiteBox: true, cleanAlways: true}
	case "apgd-ce", "apgd-dlr", "apgd-t", "autoattack":
		return traits{whiteBox: true, cleanOnLeave: true}
	}
	return traits{}
}

func (t traits) keepsClean(o Options) bool { return t.cleanAlways || t.cleanOnLeave && o.Leave }

// SeeksSmallest says that an attack goes no further than to the boundary of the network that it attacks. Its images hardly fool another
// network.
func SeeksSmallest(name string) bool { return FindsSmallest(name) || name == "fab-t" }

// Names returns the attacks that New knows.
func Names() []string {
	var names []string
	for _, r := range table() {
		names = append(names, r.name)
	}
	return names
}

// About returns a line about each of Names.
func About() []string {
	var lines []string
	for _, r := range table() {
		lines = append(lines, r.what)
	}
	return lines
}

func find(name string) (row, error) {
	i := slices.IndexFunc(table(), func(r row) bool { return r.name == name })
	if i < 0 {
		return row{}, fmt.Errorf("%w: unknown attack %q: choose one of %s", ErrConfig, name, strings.Join(Names(), ", "))
	}
	return table()[i], nil
}

// Defaults returns the options of an attack as its authors chose them, at 8/255 in l-infinity.
func Defaults(name string) (Options, error) {
	r, err := find(name)
	return r.defaults, err
}

// New makes the attack called name.
func New(name string, o Options) (Attack, error) {
	r, err := find(name)
	if err != nil {
		return nil, err
	}
	if err := r.check(o); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return r.make(o), nil
}

// check reports options that this attack does not support.
func (r row) check(o Options) error {
	positive := func(v float64) bool { return v > 0 && !math.IsInf(v, 0) }
	switch {
	case !positive(o.Eps):
		return fmt.Errorf("%w: eps %g: want a positive number such as 8/255", ErrConfig, o.Eps)
	case o.Steps < 1:
		return fmt.Errorf("%w: %d steps: want at least 1", ErrConfig, o.Steps)
	case o.StepSize < 0 || math.IsInf(o.StepSize, 0) || math.IsNaN(o.StepSize):
		return fmt.Errorf("%w: step size %g: want a positive number, or 0 for 2.5 eps / steps", ErrConfig, o.StepSize)
	case o.Restarts < 0 || o.EOT < 0 || o.Classes < 0:
		return fmt.Errorf("%w: %d restarts, %d averaged gradients, %d classes: none may be negative", ErrConfig, o.Restarts, o.EOT, o.Classes)
	case !slices.Contains(r.norms, o.Norm):
		return fmt.Errorf("%w: norm %s is not supported", ErrConfig, o.Norm)
	case !slices.Contains(r.goals, o.Goal):
		return fmt.Errorf("%w: goal %s is not supported: the attack cannot be targeted", ErrConfig, o.Goal)
	case o.Loss == KL && o.Goal != Untargeted:
		return fmt.Errorf("%w: loss kl cannot be targeted", ErrConfig)
	}
	return nil
}
