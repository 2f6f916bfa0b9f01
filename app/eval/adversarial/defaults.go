package adversarial

import (
	"slices"
	"strings"

	"mp/attack"
	"mp/data/input"
	"mp/run/result"
)

// This file has the rules for a command that names no attack, and for the unit of the course attack.

const course = result.CourseAttack

// defaultEOT is the number of passes for each gradient of the default attack on a randomised network.
const defaultEOT = 20

// courseStd is the mean of the per-channel standard deviations of the course's normalisation.
const courseStd = .226

// pixelsPerUnit returns the factor from a network's normalised units to pixel values. It is the
// largest standard deviation, so that a budget holds in every channel. The course's normalisation
// keeps the factor of its published results, which exceeds the budget by 1.3 % in the red channel.
func pixelsPerUnit(in input.Spec) float64 {
	isSame := func(a, b float64) bool { return float32(a) == float32(b) }
	if slices.EqualFunc(in.Std, input.Default(in.Size).Std, isSame) {
		return courseStd
	}
	return slices.Max(in.Std)
}

// selectDefaultAttack sets c.Attacks for a command that names none: to fast, unless that lacks a requested option.
func (c *planner) selectDefaultAttack() {
	isRandom := c.EOT != nil || c.Smoothing != 0
	if c.isRandomized && !isRandom {
		c.EOT = new(defaultEOT)
		isRandom = true
	}

	// fast ends its search at the first weakness of an image, which seldom transfers.
	hasOwnGoal := c.Targeted != nil || c.Loss != "" || c.Surrogate != ""
	switch {
	case !isRandom && !hasOwnGoal && c.StepSize == "":
		c.Attacks = []string{"fast"}
	case c.Norm == attack.L1.String(): // which pgd lacks
		c.Attacks = []string{resolveAlias(apgd)}
	default:
		c.Attacks = []string{"pgd"}
	}
}

// parseDistance parses the value of a flag in the unit of the named attack. A fraction is in pixel
// values, and is converted for the course attack. A decimal number is in the attack's own unit.
func (c *planner) parseDistance(name, flag, text string) (float64, error) {
	v, err := parseDistanceFlag(flag, text)
	if err != nil {
		return 0, err
	}

	isFraction := strings.Contains(text, "/")
	isNormalized := attack.HasNormalizedEps(name)
	isAmbiguous := !isFraction && c.pixelsPerUnit != 1 && slices.ContainsFunc(c.Attacks, attack.HasNormalizedEps)
	switch {
	case isFraction && isNormalized:
		v /= c.pixelsPerUnit
		c.addNote("%s uses normalized units, in which %s is %s", name, text, result.FormatEps(v))
	case isAmbiguous && !isNormalized:
		c.addNote("--%s %s is %.3g/255 for course, which uses normalized units, but %.3g/255 for the other attacks; a fraction such as 8/255 means the same to all",
			flag, text, 255*v*c.pixelsPerUnit, 255*v)
	}
	return v, nil
}
