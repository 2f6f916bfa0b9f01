// Package adversarial evaluates networks under attack, on one device or on a cluster, and writes
// the results: tables, model cards, curves and the adversarial images. Package attack has the
// algorithms, and attack/measure runs one of them on one batch.
//
// Start reading at Run (run.go). A plan is an attack with its options, an outcome holds its
// per-image results, and a Row summarises an outcome.
package adversarial

import (
	"context"
	"math"
	"strings"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/attack/method"
	"mp/attack/remote"
)

// Values of Config.Targeted and Config.Curve.
const (
	LeastLikely = "least-likely" // target each image's least likely class
	Random      = "random"       // target a random wrong class
	PerImage    = "per-image"    // see Config.Targets
	CurveEps    = "eps"          // plot accuracy over eps
	CurveSteps  = "steps"        // plot accuracy over the number of steps
)

// Config configures Run. Errors refer to a field by its flag. Empty strings and nil keep each
// attack's default.
type Config struct {
	eval.Options
	Checkpoints []string // evaluated one after another
	Surrogate   string   // source model of a transfer attack; empty: none
	Images      int      // number of images; 0: all
	Batch       int
	Precision   string // see measure.CheckPrecision
	Graphs      bool   // replay the stages of an attack as CUDA graphs on a local GPU
	AttackSeed  uint64

	GPULayers    string // see measure.Config.SetGPULayers
	SkipGPUCheck bool   // see measure.Networks.CheckGPU

	Attacks         []string // nil: see selectDefaultAttack
	Universal       string   // instead of Attacks: attack.Universal, attack.Patch, or a file with a trained perturbation
	Norm            string   // comma-separated
	Eps, StepSize   string   // for each norm, a number or a fraction such as 8/255
	Loss            string
	Steps, Restarts *int
	EOT             *int    // gradients averaged per step; with Smoothing, noisy copies per step
	Targeted        *string // a class, LeastLikely or Random
	Targets         []int64 // replaces Targeted, which must be PerImage, by an output for each image of the split
	EveryStep       *bool   // continue with images that are already misclassified
	WantTop5        bool    // makes EveryStep the default
	SmallestEps     bool    // also search for each image's minimal eps

	OriginalPixels *bool // perturb the images before the networks' resize and crop; nil: see usesOriginalPixels

	// IsStrict selects the conventions of mp_trainer's perturb and benchmark: every attack must stay in the threat
	// model, and Save returns the images to the caller instead of storing them for other networks.
	IsStrict bool

	// For the user's own functions in Attacks and Loss; see parseAttack.
	Hyperparameters string // NAME=VALUE pairs
	Teacher         string // a run or checkpoint; empty: none
	RunPython       method.RunPython
	OnlySizes       bool // return Result.Sizes instead of attacking

	Smoothing float64 // sigma of the smoothed classifier to attack; 0: the network itself
	Votes     int     // noisy copies in a prediction of the smoothed classifier

	// Variants of the course attack. By default, each of its steps selects the least confident
	// class and decreases that class's loss.
	CourseTarget        *string // select the "least" or the "most" confident class
	FixedTarget, Ascend bool    // select it only once, on the clean image; increase its loss instead

	// CurveEps or CurveSteps, and the comma-separated values to measure; empty Curve: none
	Curve, Points string
	Out           string // folder for results; empty: none
	Save          string // .safetensors file or new folder for the adversarial images; empty: none

	// Request identifies the evaluation for result.Store.HasRequest, with 16 hexadecimal digits. It may be empty.
	Request string
	// OnRecorded is called when results have been stored in the run in dir. It may be nil.
	OnRecorded func(ctx context.Context, dir string) error

	// Connect returns the cluster to compute on, with Networks and Precision unset. If it is nil,
	// the attack runs on the local device.
	Connect func(context.Context) (c remote.Cluster, disconnect func(), err error)
}

// safetensors is the extension of saved images and perturbations.
const safetensors = ".safetensors"

// validate rejects invalid or conflicting options, and unusable output paths.
func (c *Config) validate() error {
	if err := c.checkNorms(); err != nil {
		return err
	}

	switch {
	case len(c.Checkpoints) == 0:
		return eval.Invalid("%w", eval.ErrNoCheckpoint)
	case c.Attacks != nil && len(c.Attacks) == 0:
		return eval.Invalid("--attack is empty: must be one of %s", strings.Join(attack.Names(), ", "))
	case measure.CheckPrecision(c.Precision) != nil:
		return measure.CheckPrecision(c.Precision)
	case c.Images < 0 || c.Batch < 1:
		return eval.Invalid("--images %d, --batch-size %d: --images must not be negative, and --batch-size must be at least 1",
			c.Images, c.Batch)
	case c.courseTarget() != "least" && c.courseTarget() != "most":
		return eval.Invalid("--target %q: must be least or most; use --targeted CLASS for a targeted attack", c.courseTarget())
	case c.Targeted != nil && *c.Targeted == "":
		return eval.Invalid("--targeted is empty: must be a class name or index, %s or %s", LeastLikely, Random)
	case c.EOT != nil && *c.EOT < 1:
		return eval.Invalid("--eot %d: must be at least 1", *c.EOT)
	case !(c.Smoothing >= 0) || math.IsInf(c.Smoothing, 0):
		return eval.Invalid("--smoothing %g: must be positive, such as 0.25 for pixel values in [0, 1]", c.Smoothing)
	case c.Smoothing > 0 && c.Votes < 1:
		return eval.Invalid("--smoothing-n0 %d: must be at least 1", c.Votes)
	case c.Universal != "" && (c.EOT != nil || c.Smoothing > 0):
		return eval.Invalid("--shared cannot be used with --eot or --smoothing")
	case c.Curve != "" && c.Curve != CurveEps && c.Curve != CurveSteps:
		return eval.Invalid("--curve %q: must be eps or steps", c.Curve)
	case c.Points != "" && c.Curve == "":
		return eval.Invalid("--points requires --curve eps or --curve steps")
	case c.Save != "" && len(c.Checkpoints) > 1:
		return eval.Invalid("--save supports one model, not %d: pass --checkpoint once", len(c.Checkpoints))
	case c.Universal != "" && c.Targets != nil:
		return eval.Invalid("--shared needs the same target for all images: pass a class to --targeted")
	case c.Save != "" && !strings.HasSuffix(c.Save, safetensors):
		if err := checkImageFolder(c.Save); err != nil {
			return err
		}
	}
	return eval.CheckOut(c.Out)
}

// smoothingSamples is the default of EOT with Smoothing, the most that Salman et al. (2019) train with.
const smoothingSamples = 8

// smoothing returns the smoothed classifier to attack, or nil.
func (c *Config) smoothing() *measure.Smoothing {
	if c.Smoothing == 0 {
		return nil
	}
	s := &measure.Smoothing{Sigma: c.Smoothing, AttackSamples: smoothingSamples, Votes: c.Votes}
	if c.EOT != nil {
		s.AttackSamples = *c.EOT
	}
	return s
}

func (c *Config) courseTarget() string {
	if c.CourseTarget == nil {
		return "least"
	}
	return *c.CourseTarget
}

// goal returns the attack goal that Targeted selects.
func (c *Config) goal() attack.Goal {
	switch {
	case c.Targeted == nil:
		return attack.Untargeted
	case *c.Targeted == LeastLikely:
		return attack.LeastLikely
	case *c.Targeted == Random:
		return attack.RandomTarget
	}
	return attack.Targeted
}

// everyStep reports whether early stopping is disabled. The first image that fools one network may
// not transfer to another, and it would overstate the top-5 accuracy.
func (c *Config) everyStep() bool {
	if c.EveryStep != nil {
		return *c.EveryStep || c.Surrogate != ""
	}
	return c.Surrogate != "" || c.Save != "" || c.WantTop5
}
