package attack

import (
	"fmt"
	"maps"
	"math"
	"slices"
)

// Diagnostics holds evidence that an attack failed for a reason other than the network's
// robustness. The diagnostics of batches can be added in any order.
type Diagnostics struct {
	Images int `json:"images"`
	// Correct and CorrectAttacked count correct predictions before and after the attack. They
	// exclude images whose target is their label.
	Correct         int `json:"correct"`
	CorrectAttacked int `json:"correct_attacked"`

	// These counts exclude images that met the attack's goal before the attack.
	NonFinite    int `json:"non_finite_gradient"` // an input gradient had a NaN or an infinity
	ZeroGradient int `json:"zero_gradient"`       // all input gradients were zero
	Unperturbed  int `json:"unmoved"`             // the perturbation is zero, although the attack returns its last iterate
	Missed       int `json:"missed"`              // the attack failed, but a single step on the logit margin succeeded
	Masked       int `json:"masked,omitempty"`    // fast: noise had much more effect than the gradient predicts

	Randomized    bool `json:"randomised"`         // two passes of the same images gave different logits
	UsedEOT       bool `json:"used_eot,omitempty"` // the attack averaged gradients over several passes
	Probabilities bool `json:"probabilities"`      // all outputs are in [0, 1] and sum to 1 per image

	FooledBy  map[string]int `json:"broken,omitempty"`    // autoattack: images fooled by each of its attacks
	Predicted map[int]int    `json:"predicted,omitempty"` // clean images by predicted class
	Labeled   map[int]int    `json:"labelled,omitempty"`  // images by true class
}

// Add accumulates the diagnostics of other images into d.
func (d *Diagnostics) Add(o Diagnostics) {
	if o.Images > 0 {
		allSoFar := d.Probabilities || d.Images == 0
		d.Probabilities = allSoFar && o.Probabilities
	}
	d.Images += o.Images
	d.Correct += o.Correct
	d.CorrectAttacked += o.CorrectAttacked
	d.NonFinite += o.NonFinite
	d.ZeroGradient += o.ZeroGradient
	d.Unperturbed += o.Unperturbed
	d.Missed += o.Missed
	d.Masked += o.Masked
	d.Randomized = d.Randomized || o.Randomized
	d.UsedEOT = d.UsedEOT || o.UsedEOT
	addCounts(&d.FooledBy, o.FooledBy)
	addCounts(&d.Predicted, o.Predicted)
	addCounts(&d.Labeled, o.Labeled)
}

func addCounts[K comparable](to *map[K]int, counts map[K]int) {
	for key, n := range counts {
		if *to == nil {
			*to = map[K]int{}
		}
		(*to)[key] += n
	}
}

// Thresholds of the warnings.
const (
	// maskingThreshold is the fraction of images that only Square may fool, as in AutoAttack's own checks.
	maskingThreshold = .002
	// maskedThreshold is the fraction of the correctly classified images that may count as Masked.
	maskedThreshold = .02
	// weakAttackThreshold is the fraction of images that an attack may miss, to which one standard deviation is added.
	// The cross-entropy and the margin always disagree on a few images.
	weakAttackThreshold = .05
	// collapseThreshold applies to the predictions of classes other than the most frequent one, as a fraction of the
	// images of those classes.
	collapseThreshold = .05
	// minEvidence is the number of images needed to report a weak attack, masked images or a collapse. One or two may be chance.
	minEvidence = 3
)

// Warnings explains why the measured accuracy may overstate robustness. Each warning starts with
// its kind and a colon. class returns the name of a class.
func (d Diagnostics) Warnings(class func(int) string) []string {
	var out []string
	warn := func(applies bool, format string, args ...any) {
		if applies {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}

	warn(d.NonFinite > 0,
		"non-finite gradients: the input gradient of %d of %d images contains NaN or infinity, so the attack cannot follow it; "+
			"look for a square root, logarithm or division at zero in the network, or measure with square, which needs no gradient",
		d.NonFinite, d.Images)
	warn(d.ZeroGradient > 0,
		"zero gradients: the input gradient of %d of %d images is zero at every step, so the attack has no direction; "+
			"measure with square, which needs no gradient", d.ZeroGradient, d.Images)
	warn(d.Unperturbed > 0, "no perturbation: the attack did not move %d of %d images", d.Unperturbed, d.Images)

	if c, ok := d.collapsedClass(); ok {
		warn(true, "constant predictions: the network predicts one class, %s, for %d of %d clean images, and %d of all images belong to it; "+
			"any accuracy that remains under attack comes from that class, not from robustness", class(c), d.Predicted[c], d.Images, d.Labeled[c])
	}
	warn(d.Probabilities,
		"outputs are probabilities: the network returns probabilities, not logits, so gradients vanish; remove its final softmax")
	warn(d.Randomized && !d.UsedEOT,
		"randomised network: the same images got different logits, so single gradients are noisy; average them with --eot, such as --attack pgd --eot 20")

	warn(d.CorrectAttacked > d.Correct,
		"attacked accuracy above clean accuracy: %d of %d images are classified correctly after the attack and %d before it, "+
			"so the attack is ineffective", d.CorrectAttacked, d.Images, d.Correct)
	allowed := weakAttackThreshold * float64(d.Images)
	warn(d.Missed >= minEvidence && float64(d.Missed) > allowed+math.Sqrt(allowed),
		"weak attack: a single step on the logit margin fools %d of %d images that resisted it; measure with fast or autoattack",
		d.Missed, d.Images)
	warn(float64(d.FooledBy[blackBoxStage]) > maskingThreshold*float64(d.Images),
		"gradient masking: square, which uses no gradient, fooled %d images that resisted the gradient attacks", d.FooledBy[blackBoxStage])
	warn(d.Masked >= minEvidence && float64(d.Masked) > maskedThreshold*float64(d.Correct),
		"gradient masking: on %d of %d images, random perturbations changed the margin much more than the gradient predicts, so the accuracy may be too high; "+
			"measure with --attack fast,autoattack, and with a differentiable copy of the network as --surrogate", d.Masked, d.Images)
	return out
}

// collapsedClass returns the most frequently predicted class, and whether the network also predicts
// it for nearly all images of other classes.
func (d Diagnostics) collapsedClass() (class int, ok bool) {
	if len(d.Predicted) == 0 {
		return 0, false
	}
	class = slices.MaxFunc(slices.Sorted(maps.Keys(d.Predicted)), func(a, b int) int { return d.Predicted[a] - d.Predicted[b] })
	others := d.Images - d.Labeled[class]
	return class, others >= minEvidence && float64(d.Images-d.Predicted[class]) <= collapseThreshold*float64(others)
}

// Warnings reports options with which the named attack cannot reach eps, in the format of
// Diagnostics.Warnings.
func (o Options) Warnings(name string) []string {
	var reach float64
	switch propertiesOf(name).steps {
	case fixedSteps:
		reach = float64(o.Steps) * o.stepSize() / o.Eps
	case oneFixedStep:
		reach = o.stepSize() / o.Eps
	default:
		return nil
	}
	if reach > 1-1e-3 { // step sizes are often rounded
		return nil
	}
	return []string{fmt.Sprintf("eps out of reach: steps times step size is only %.3g %% of eps, so the attack is one of a smaller eps; "+
		"use more or larger steps", 100*reach)}
}
