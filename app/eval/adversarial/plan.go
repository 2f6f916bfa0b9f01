package adversarial

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/app/eval"
	"mp/attack"
	"mp/run/job"
)

// plan is an attack with its options.
type plan struct {
	name         string
	options      attack.Options
	function     *function                     // the user's attack or loss; may be nil
	isCurvePoint bool                          // only its accuracy is used
	universal    *attack.UniversalPerturbation // for Config.Universal; nil until it is trained
	fromFile     bool                          // universal was loaded from a file

	isTrainedInTF32 bool // universal; see measure.Auto
}

// planner turns a Config into plans.
type planner struct {
	*Config
	trainingThreats []threatModel // the norm and eps that each adversarially trained network was trained against
	pixelsPerUnit   float64       // the pixel change that one normalised unit of the attacked network allows
	isRandomized    bool          // the attacked network draws random numbers in each pass
	usesOwnLoss     bool          // an attack maximises the function of Config.Loss
	notes           []string      // messages for the user on how ambiguous values were interpreted
}

// plans returns a plan for each attack, followed by one for each point of their curves of accuracy
// over eps or steps. If no attack is named, it sets c.Attacks to the default one.
func (c *planner) plans() ([]plan, error) {
	if c.HasSeveralNorms() {
		return c.planEachNorm()
	}
	if c.Universal != "" {
		p, err := c.universalPlan()
		boundErr := c.checkBound(p)
		functionsErr := c.checkFunctions(nil)
		return []plan{p}, cmp.Or(err, boundErr, functionsErr)
	}

	if c.Attacks == nil {
		c.selectDefaultAttack()
	}

	var plans, points []plan
	for _, item := range c.Attacks {
		p, err := c.planAttack(item)
		if err := cmp.Or(c.checkBound(p), err); err != nil {
			return nil, err
		}

		var curve []plan
		if _, err := attack.New(p.name, p.options); err != nil {
			return nil, err
		}
		switch c.Curve {
		case CurveEps:
			curve, err = c.epsCurvePlans(p)
		case CurveSteps:
			curve, err = c.stepsCurvePlans(p)
		}
		if err != nil {
			return nil, err
		}
		plans = append(plans, p)
		points = append(points, curve...)
	}

	hasOtherThreat := func(p plan) bool {
		return p.options.Norm != plans[0].options.Norm || p.options.Eps != plans[0].options.Eps || attack.MayLeavePixelBall(p.name)
	}
	if c.Save != "" && len(plans) > 1 && slices.ContainsFunc(plans, hasOtherThreat) {
		return nil, eval.Invalid("--save combines attacks only within one threat model: set --norm and --eps, and omit attacks that may exceed eps")
	}

	for _, p := range points {
		isClean := p.options.Eps == 0 || p.options.Steps == 0
		if _, err := attack.New(p.name, p.options); err != nil && !isClean {
			return nil, err
		}
	}
	return append(plans, points...), c.checkFunctions(plans)
}

// checkBound rejects an attack that may leave the threat model, if Config.IsStrict is set.
func (c *planner) checkBound(p plan) error {
	if !c.IsStrict || !attack.MayLeavePixelBall(p.name) {
		return nil
	}
	return eval.Invalid("%s may leave the threat model, which is eps around each image and pixels from 0 to 1: "+
		"use --attack fast, or call mp_trainer.attack to measure it separately", p.name)
}

// options returns an attack's defaults with the Config's overrides, except Loss.
func (c *planner) options(name string) (attack.Options, error) {
	a, err := attack.Defaults(name)
	if err != nil {
		return a, err
	}

	if err := c.applyThreatModel(name, &a); err != nil {
		return a, err
	}
	if c.Eps != "" {
		eps, err := c.parseEps(name, "eps", c.Eps, a.Norm)
		if err != nil {
			return a, err
		}
		a = a.WithEps(name, eps)
	}

	if c.Steps != nil {
		if a.Steps = *c.Steps; a.Steps < 1 {
			return a, eval.Invalid("--steps %d: must be at least 1", a.Steps)
		}
		a.Steps = c.limitSteps(name, a.Steps)
	}
	if c.StepSize != "" {
		if a.StepSize, err = c.parseDistance(name, "step-size", c.StepSize); err != nil {
			return a, err
		}
	}
	if c.Restarts != nil {
		if a.Restarts = *c.Restarts; a.Restarts < 1 {
			return a, eval.Invalid("--restarts %d: must be at least 1", a.Restarts)
		}
	}

	if err := c.applyRandomness(name, &a); err != nil {
		return a, err
	}
	if c.Targeted != nil {
		a.Goal = c.goal()
	}

	// The variants of the course attack: which class it selects, whether it keeps that class, and
	// whether it increases its loss.
	a.MostConfident = c.courseTarget() == "most"
	a.FixedLabel = c.FixedTarget
	a.Ascend = c.Ascend
	hasCourseOptions := c.FixedTarget || c.Ascend || c.CourseTarget != nil
	if hasCourseOptions && !slices.Contains(c.Attacks, course) {
		return a, eval.Invalid("--target, --fixed-target and --ascend apply only to --attack course")
	}

	if c.EveryStep != nil && *c.EveryStep && attack.StopsAtBoundary(name) {
		return a, eval.Invalid("%s is a minimum-norm attack and does not support --every-step", name)
	}
	a.EarlyStop = a.EarlyStop && !c.everyStep()
	return a, nil
}

// limitSteps returns the number of steps that the named attack takes of those requested.
func (c *planner) limitSteps(name string, steps int) int {
	if steps <= 1 || !attack.TakesOneStep(name) {
		return steps
	}
	c.addNote("%s always takes one step; use bim or pgd for more", name)
	return 1
}

// applyRandomness adapts the options of the named attack to Config.EOT, Config.Smoothing and a randomised
// network. One pass of a random classifier does not show that an image is fooled, so each disables early stopping.
func (c *planner) applyRandomness(name string, a *attack.Options) error {
	a.EarlyStop = a.EarlyStop && !c.isRandomized
	switch {
	case c.Smoothing == 0 && c.EOT == nil:
		return nil
	case name == attack.Custom:
		if c.Smoothing == 0 {
			c.addNote("--eot does not apply to your own attack: average several calls of s.net in it")
		}
	case c.Smoothing > 0 && !attack.SupportsSmoothing(name):
		return eval.Invalid("%s does not support --smoothing: use an attack such as pgd or apgd-ce", name)
	case !attack.SupportsEOT(name):
		return eval.Invalid("%s does not support --eot: use an attack such as pgd or apgd-ce", name)
	case c.Smoothing > 0: // the smoothed classifier averages the copies itself
		a.EOT = 0
		a.EarlyStop = false
	default:
		a.EOT = *c.EOT
		a.EarlyStop = a.EarlyStop && *c.EOT == 1
	}
	return nil
}

// parseDistanceFlag parses the value of a flag as a positive number, or a fraction such as 8/255.
func parseDistanceFlag(flag, text string) (float64, error) {
	v, err := job.ParseDistance(text)
	if err != nil {
		return 0, eval.Invalid("--%s %q: %v", flag, text, err)
	}
	return v, nil
}

// parseEps parses text, the value of a flag, as an eps in the unit of the named attack.
func (c *planner) parseEps(name, flag, text string, norm attack.Norm) (float64, error) {
	v, err := c.parseDistance(name, flag, text)
	if norm == attack.Linf && v > 1 && !strings.Contains(text, "/") {
		return 0, eval.Invalid("--%s %s exceeds the pixel range of 0 to 1: did you mean %s/255?", flag, text, text)
	}
	return v, err
}

// addNote adds a message for the user to c.notes, unless it is there already.
func (c *planner) addNote(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.notes, text) {
		c.notes = append(c.notes, text)
	}
}

// epsCurvePlans returns the points of p's curve over eps. The step size follows
// attack.Options.WithEps unless it is explicit.
func (c *planner) epsCurvePlans(p plan) ([]plan, error) {
	var radii []float64
	for _, text := range splitList(c.Points) {
		if isZero(text) {
			radii = append(radii, 0)
			continue
		}
		eps, err := c.parseEps(p.name, "points", text, p.options.Norm)
		if err != nil {
			return nil, err
		}
		radii = append(radii, eps)
	}

	if radii == nil {
		for _, factor := range []float64{1. / 16, .125, .25, .5, 1, 2} {
			radii = append(radii, factor*p.options.Eps)
		}
	}

	var out []plan
	for _, eps := range radii {
		q := plan{name: p.name, function: p.function, options: p.options.WithEps(p.name, eps), isCurvePoint: true}
		if c.StepSize != "" {
			q.options.StepSize = p.options.StepSize
		}
		out = append(out, q)
	}
	return out, nil
}

// isZero reports whether text is 0, or a fraction such as 0/255.
func isZero(text string) bool {
	numerator, denominator, isFraction := strings.Cut(text, "/")
	v, err := strconv.ParseFloat(numerator, 64)
	if err == nil && isFraction {
		_, err = job.ParseDistance(denominator)
	}
	return err == nil && v == 0
}

// stepsCurvePlans returns the points of p's curve over the number of steps. The default step size
// depends on that number.
func (c *planner) stepsCurvePlans(p plan) ([]plan, error) {
	points := splitList(c.Points)
	if points == nil {
		points = []string{"1", "2", "5", "10", "20", "50", "100"}
	}

	var out []plan
	for _, text := range points {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return nil, eval.Invalid("--points %q: expected comma-separated step counts", c.Points)
		}
		p.options.Steps = c.limitSteps(p.name, n)
		p.isCurvePoint = true
		if !slices.ContainsFunc(out, func(q plan) bool { return q.options.Steps == p.options.Steps }) {
			out = append(out, p)
		}
	}
	return out, nil
}
