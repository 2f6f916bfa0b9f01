package attack

// Start selects the initial iterate of an attack.
type Start int

// Supported starts.
const (
	StartClean   Start = iota // the clean image
	StartUniform              // a random point of the ball
	StartNormal               // the clean image plus Gaussian noise with standard deviation 0.001, as in TRADES
)

func (s Start) String() string { return [...]string{"clean", "uniform", "normal"}[s] }

// Options configure an attack. Each attack ignores the options that do not apply to it. The JSON
// names are stored in the journal files from which `mp attack` resumes.
type Options struct {
	Norm     Norm
	Eps      float64 // radius of the ball for pixels in [0, 1] (course: normalised units); cw and deepfool discard results beyond it
	Steps    int     // gradient steps; square: queries
	StepSize float64 // 0: 2.5 Eps / Steps
	Restarts int
	Goal     Goal
	Loss     Loss
	Start    Start
	Decay    float64 // decay factor of the momentum
	EOT      int     // gradients averaged per step (expectation over transformation)
	Classes  int     // wrong classes that apgd-t and fab-t try and deepfool considers
	// EarlyStop stops attacking a sample once it is fooled. This saves steps and does not change the
	// top-1 accuracy. It must be off in training, because it lowers the loss.
	EarlyStop bool `json:"Leave"`

	// Variants of the course attack. By default, each of its steps selects the class with the
	// lowest logit and decreases that class's cross-entropy.
	MostConfident bool `json:"Most"`  // select the class with the highest logit instead
	FixedLabel    bool `json:"Fixed"` // select the class once, on the clean image
	Ascend        bool // increase the cross-entropy instead
}

func (o Options) stepSize() float64 {
	if o.StepSize > 0 {
		return o.StepSize
	}
	return 2.5 * o.Eps / float64(max(o.Steps, 1))
}
