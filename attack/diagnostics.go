package attack

import (
	"fmt"
	"maps"
	"math"
	"slices"
)

// Diagnostics is the evidence that an attack failed for a reason other than the network's robustness. Those of batches add up, in any order.
type Diagnostics struct {
	Images int `json:"images"`
	// Correct and CorrectAttacked count the right predictions before and after the attack. Images whose target is their label are left out.
	Correct         int `json:"correct"`
	CorrectAttacked int `json:"correct_attacked"`

	// These count images on which the attack had not succeeded from the start.
	NonFinite    int `json:"non_finite_gradient"` // an input gradient had a NaN or an infinity
	ZeroGradient int `json:"zero_gradient"`       // all input gradients were zero
	Unmoved      int `json:"unmoved"`             // the perturbation is zero, although the attack returns its last iterate
	Missed       int `json:"missed"`              // they resisted the attack, but not one step on the logit margin

	Random        bool `json:"randomised"`    // two passes of the same images gave different logits
	Probabilities bool `json:"probabilities"` // all outputs are in [0, 1], and each image's add up to 1

	Broken    map[string]int `json:"broken,omitempty"`    // autoattack: images by the attack that fooled them
	Predicted map[int]int    `json:"predicted,omitempty"` // clean images by predicted class
	Labelled  map[int]int    `json:"labelled,omitempty"`  // and by true class
}

// Add adds the diagnostics of other images.
func (d *Diagnostics) Add(o Diagnostics) {
	if o.Images > 0 {
		d.Probabilities = o.Probabilities && (d.Probabilities || d.Images == 0)
	}
	d.Images += o.Images
	d.Correct += o.Correct
	d.CorrectAttacked += o.CorrectAttacked
	d.NonFinite += o.NonFinite
	d.ZeroGradient += o.ZeroGradient
	d.Unmoved += o.Unmoved
	d.Missed += o.Missed
	d.Random = d.Random || o.Random
	addCounts(&d.Broken, o.Broken)
	addCounts(&d.Predicted, o.Predicted)
	addCounts(&d.Labelled, o.Labelled)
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
	masking      = .002 // fraction of images that only Square fools, as in AutoAttack's own checks
	weakness     = .05  // fraction of images that an attack may miss, plus a standard deviation: the cross-entropy and the margin always differ on a few
	collapse     = .05  // predictions of other classes than the commonest, as a fraction of the images of other classes
	leastWitness = 3    // images that a weak attack or a collapse must show on, since one or two may be chance
)

// Warnings explains why the measured accuracy may overstate robustness. Each warning starts with its kind and a colon. class names a class.
func (d Diagnostics) Warnings(class func(int) string) []string {
	var out []string
	warn := func(applies bool, format string, args ...any) {
		if applies {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	warn(d.NonFinite > 0, "non-finite gradients: the input gradient of %d of %d images contains NaN or infinity, so the attack cannot follow it; "+
		"look for a square root, logarithm or division at zero in the network, or measure with square, which needs no gradient", d.NonFinite, d.Images)
	warn(d.ZeroGradient > 0, "zero gradients: the input gradient of %d of %d images is zero at every step, so the attack has no direction; "+
		"measure with square, which needs no gradient", d.ZeroGradient, d.Images)
	warn(d.Unmoved > 0, "no perturbation: the attack did not move %d of %d images", d.Unmoved, d.Images)
	if c, ok := d.collapsed(); ok {
		warn(true, "constant predictions: the network predicts one class, %s, for %d of %d clean images, of which %d belong to it; "+
			"its accuracy under attack is the frequency of that class, not robustness", class(c), d.Predicted[c], d.Images, d.Labelled[c])
	}
	warn(d.Probabilities, "outputs are probabilities: the network returns probabilities, not logits, so gradients vanish; remove its final softmax")
	warn(d.Random, "randomised network: the same images got different logits; measure with eotpgd, which averages gradients")
	warn(d.CorrectAttacked > d.Correct, "attacked accuracy above clean accuracy: %d of %d images are classified correctly after the attack and %d before it, "+
		"so the attack is ineffective", d.CorrectAttacked, d.Images, d.Correct)
	allowed := weakness * float64(d.Images)
	warn(d.Missed >= leastWitness && float64(d.Missed) > allowed+math.Sqrt(allowed), "weak attack: a single step on the logit margin fools %d of %d images "+
		"that resisted it; measure with apgd-t or autoattack", d.Missed, d.Images)
	warn(float64(d.Broken["square"]) > masking*float64(d.Images), "gradient masking: square, which uses no gradient, fooled %d images "+
		"that resisted the gradient attacks", d.Broken["square"])
	return out
}

// collapsed returns the class that the network predicts for nearly all images of the other classes too.
func (d Diagnostics) collapsed() (class int, ok bool) {
	if len(d.Predicted) == 0 {
		return 0, false
	}
	class = slices.MaxFunc(slices.Sorted(maps.Keys(d.Predicted)), func(a, b int) int { return d.Predicted[a] - d.Predicted[b] })
	others := d.Images - d.Labelled[class]
	return class, others >= leastWitness && float64(d.Images-d.Predicted[class]) <= collapse*float64(others)
}

// Warnings explains why the attack called name cannot succeed with these options, in the form of Diagnostics.Warnings.
func (o Options) Warnings(name string) []string {
	reach := float64(o.Steps) * o.step() / o.Eps
	if name == "fgsm-rs" || name == "nfgsm" { // one step, whatever Steps is
		reach = o.step() / o.Eps
	}
	if !traitsOf(name).fixedStep || reach > 1-1e-3 { // step sizes are often rounded
		return nil
	}
	return []string{fmt.Sprintf("eps out of reach: steps times step size is only %.3g %% of eps, so the attack is one of a smaller eps; "+
		"use more or larger steps", 100*reach)}
}
