package job

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// In this file a step is an attack step.

// methodDefaults holds the settings from a method's paper.
type methodDefaults struct {
	method   string
	steps    int
	stepSize float64 // step size as a fraction of eps
	beta     float64 // weight of the robust loss term
	init     string  // random start of the attack
}

// methodTable returns the authors' settings for eps 8/255 on CIFAR-10. Step sizes scale with eps.
func methodTable() []methodDefaults {
	return []methodDefaults{
		// Madry et al., "Towards Deep Learning Models Resistant to Adversarial Attacks", 2018, section 5: 7 steps of 2/255
		{AdversarialPGD, 7, .25, 0, InitUniform},
		// Singh et al., "Revisiting Adversarial Training for ImageNet", 2023: 2 steps, the first of 2 eps
		{AdversarialAPGD, 2, 2, 0, InitNone},
		// Wong et al., "Fast is better than free", 2020, section 4: 1.25 eps from a uniform start
		{AdversarialFGSMRS, 1, 1.25, 0, InitUniform},
		// de Jorge et al., "Make Some Noise", 2022, section 4: eps from noise of 2 eps
		{AdversarialNFGSM, 1, 1, 0, InitUniform},
		// Shafahi et al., "Adversarial Training for Free!", 2019, section 5: 8 replays, steps of eps
		{AdversarialFree, 8, 1, 0, ""},
		// Zhang et al., "Theoretically Principled Trade-off between Robustness and Accuracy", 2019, section 5:
		// 1/lambda 6, steps of .007
		{AdversarialTRADES, 10, .25, 6, InitNormal},
		// Wang et al., "Improving Adversarial Robustness Requires Revisiting Misclassified Examples", 2020, section 4:
		// lambda 5, steps of .007
		{AdversarialMART, 10, .25, 5, InitNormal},
	}
}

// The customary eps for small images, by norm.
const (
	defaultEps   = "8/255"
	defaultEpsL2 = "128/255"
)

// defaultHeldOutImages is the default number of training images that are held out to measure robust
// accuracy.
const defaultHeldOutImages = 500

// setAdversarialDefaults writes the defaults of the method that s selects into d. It also adapts
// the defaults that the method affects, such as mixup and the number of epochs.
func setAdversarialDefaults(d *Spec, s Spec) {
	d.Adversarial = AdversarialNone
	d.AdvBatchNorm = NormEval
	d.AdvPrecision = AdvSame
	d.AdvWatch = WatchWarn

	for _, paper := range methodTable() {
		if paper.method != s.Adversarial {
			continue
		}
		d.Adversarial = paper.method
		d.AdvEps = defaultEps
		d.AdvSteps = paper.steps
		d.AdvBeta = paper.beta
		d.AdvWatchImages = defaultHeldOutImages
		if s.AdvNorm == AdvL2 {
			d.AdvEps = defaultEpsL2
		}
		d.AdvEps = cmp.Or(s.AdvEps, d.AdvEps)
		if eps, err := ParseDistance(d.AdvEps); err == nil {
			d.AdvStepSize = strconv.FormatFloat(math.Round(eps*255*paper.stepSize*1e9)/1e9, 'g', -1, 64) + "/255"
		}

		d.Mixup = 0
		d.Cutmix = 0
		if paper.method == AdversarialMART {
			d.LabelSmoothing = 0
		}
		if paper.method == AdversarialFree {
			// Each batch is replayed, so fewer epochs give the recipe's number of updates.
			replays := paper.steps
			if s.AdvSteps > 0 {
				replays = s.AdvSteps
			}
			d.Epochs = (d.Epochs + replays - 1) / replays
			d.Warmup /= float64(replays)
		}
	}
}

// Replays returns the number of consecutive updates per batch. It is 1 except in free adversarial
// training.
func (s Spec) Replays() int {
	if s.Adversarial == AdversarialFree {
		return s.AdvSteps
	}
	return 1
}

// IsAdversarial reports whether the job uses adversarial training.
func (s Spec) IsAdversarial() bool { return s.Adversarial != AdversarialNone && s.Adversarial != "" }

// AttackNorm returns the norm of the training attack.
func (s Spec) AttackNorm() string { return cmp.Or(s.AdvNorm, AdvLinf) }

// AttackInit returns the random start of the training attack, or "" if the method has none.
func (s Spec) AttackInit() string {
	for _, paper := range methodTable() {
		if paper.method == s.Adversarial {
			return cmp.Or(s.AdvInit, paper.init)
		}
	}
	return ""
}

// KeepsBestIterate reports whether the run trains on the attack's iterate of highest loss instead of its last.
func (s Spec) KeepsBestIterate() bool {
	if s.AdvKeep == "" {
		return s.Adversarial == AdversarialAPGD
	}
	return s.AdvKeep == KeepBest
}

func (s Spec) hasSingleStepAttack() bool {
	return s.Adversarial == AdversarialFGSMRS || s.Adversarial == AdversarialNFGSM
}

// hasSeparateAttack is false for free adversarial training, which reuses the training gradients.
func (s Spec) hasSeparateAttack() bool { return s.IsAdversarial() && s.Adversarial != AdversarialFree }

// hasIterativeAttack reports whether the method is PGD, APGD, TRADES or MART. Only these accept
// --adv-norm, --adv-init and --adv-keep.
func (s Spec) hasIterativeAttack() bool { return s.hasSeparateAttack() && !s.hasSingleStepAttack() }

// hasRobustLossTerm reports whether the loss has a second term, weighted by adv-beta.
func (s Spec) hasRobustLossTerm() bool {
	return s.Adversarial == AdversarialTRADES || s.Adversarial == AdversarialMART
}

// listAttackFlags returns the flags of a job without attacks that only attacks use.
func (s Spec) listAttackFlags() (flags []string) {
	var natural Spec
	setAdversarialDefaults(&natural, Spec{})
	for _, o := range Options() {
		needsAttack := o.Group == groupAdversarial && !o.Has(ToleratedIfUnused)
		if needsAttack && !o.IsZero(s) && o.Value(s) != o.Value(natural) {
			flags = append(flags, "--"+o.Name)
		}
	}
	return flags
}

// TrainingAttack describes the training attack with its norm and eps. It returns "" for natural
// training.
func (s Spec) TrainingAttack() string {
	if !s.IsAdversarial() {
		return ""
	}
	return fmt.Sprintf("%s (%s, eps %s)", s.Adversarial, s.AttackNorm(), s.AdvEps)
}

// ParseDistance parses a positive distance between images with values in [0, 1]: a number, or a
// fraction such as 8/255.
func ParseDistance(text string) (float64, error) {
	numerator, denominator, isFraction := strings.Cut(text, "/")
	v, err := strconv.ParseFloat(strings.TrimSpace(numerator), 64)
	if err == nil && isFraction {
		var d float64
		d, err = strconv.ParseFloat(strings.TrimSpace(denominator), 64)
		v /= d
	}
	if err != nil || !(v > 0) || math.IsInf(v, 0) {
		return 0, fmt.Errorf("expected a positive number or a fraction such as 8/255")
	}
	return v, nil
}

// checkAdversarial reports adversarial options that are invalid or contradict each other.
func (s Spec) checkAdversarial(report func(string, ...any)) {
	if !s.IsAdversarial() && s.hasMethod() {
		s.checkMethodAttack(report)
		return
	}
	if !s.IsAdversarial() {
		if s.Recipe == RecipeRobust {
			report("--recipe robust requires adversarial training: remove --adversarial none, or use --recipe best to train without it")
		}
		if s.Recipe == RecipeRobust32 {
			report("--recipe robust32 requires adversarial training: remove --adversarial none, or use --recipe fast to train without it")
		}
		if flags := s.listAttackFlags(); flags != nil {
			report("the --adv-* options require adversarial training: add --adversarial (such as pgd), or remove %s", strings.Join(flags, ", "))
		}
		return
	}

	for _, a := range []struct{ option, text string }{{"adv-eps", s.AdvEps}, {"adv-step-size", s.AdvStepSize}} {
		v, err := ParseDistance(a.text)
		outOfRange := v > 1 && s.AdvNorm != AdvL2 // the pixel range does not bound an L2 distance
		switch {
		case err != nil:
			report("--%s %q: %v", a.option, a.text, err)
		case outOfRange && !strings.Contains(a.text, "/"):
			report("--%s %s exceeds the pixel range of 0 to 1: did you mean %s/255?", a.option, a.text, a.text)
		case outOfRange:
			report("--%s %s exceeds the pixel range of 0 to 1", a.option, a.text)
		}
	}

	usesBeta := s.hasRobustLossTerm()
	switch {
	case s.hasSingleStepAttack() && s.AdvSteps != 1:
		report("--adversarial %s is a single-step attack: remove --adv-steps, or use --adversarial pgd", s.Adversarial)
	case usesBeta && s.AdvBeta == 0:
		report("--adv-beta 0 disables the robust loss term of %s: use a positive value, or --adversarial pgd", s.Adversarial)
	case !usesBeta && s.AdvBeta != 0:
		report("--adv-beta applies only to --adversarial trades and mart: remove it")
	}

	if s.Adversarial == AdversarialFree && s.AttacksInBF16() {
		report("--adv-precision %s does not apply to --adversarial free, which reuses the training gradients: use --precision instead", s.AdvPrecision)
	} else if s.AdvPrecision == AdvFP8 && s.AdvBatchNorm != NormEval {
		report("--adv-precision fp8 needs the running statistics: add --adv-batch-norm %s, or use --adv-precision bf16", NormEval)
	}
	s.checkAttackSchedule(report)
	if s.Adversarial == AdversarialFree {
		if eps, err := ParseDistance(s.AdvEps); err == nil {
			if step, err := ParseDistance(s.AdvStepSize); err == nil && math.Abs(step-eps) > 1e-9 {
				report("--adv-step-size %s: the step size of --adversarial free always equals --adv-eps: remove --adv-step-size", s.AdvStepSize)
			}
		}
	}

	s.checkAttack(report)
	if s.Adversarial == AdversarialMART && (s.Mixup > 0 || s.Cutmix > 0) {
		report("--mixup and --cutmix cannot be used with --adversarial mart, which needs one label per image")
	}
	if s.Adversarial == AdversarialMART && s.LabelSmoothing > 0 {
		report("--label-smoothing cannot be used with --adversarial mart")
	}

	if s.AdvWatchImages == 0 && s.AdvWatch != WatchWarn {
		report("--adv-watch %s requires held-out images: set --adv-watch-images above 0", s.AdvWatch)
	}
	if s.AdvWatch == WatchPGD && !s.hasSingleStepAttack() {
		report("--adv-watch pgd applies only to the single-step methods, --adversarial fgsm-rs and nfgsm")
	}
}

// checkAttackSchedule reports a start or warmup of the attacks that does not fit the run's length.
func (s Spec) checkAttackSchedule(report func(string, ...any)) {
	if s.Epochs <= 0 {
		return // reported by the option's own bounds
	}
	switch {
	case s.AdvStart > 0 && s.Adversarial == AdversarialFree:
		report("--adv-start is not supported with --adversarial free: remove it, and start from pretrained weights with --init")
	case s.AdvStart >= s.Epochs:
		report("--adv-start %d must be less than --epochs %d", s.AdvStart, s.Epochs)
	case s.AdvWarmup > float64(s.Epochs-s.AdvStart):
		report("--adv-warmup %g does not end within --epochs %d: lower --adv-warmup", s.AdvWarmup, s.Epochs)
	}
}

// checkAttack reports options of the attack and of adversarial weight perturbation (AWP) that would
// have no effect, or not the intended one.
func (s Spec) checkAttack(report func(string, ...any)) {
	overridesInit := s.AdvInit != "" && s.AdvInit != (Spec{Adversarial: s.Adversarial}).AttackInit()
	overridesAttack := s.AdvNorm == AdvL2 || s.KeepsBestIterate() || overridesInit
	if overridesAttack && !s.hasIterativeAttack() {
		report("--adversarial %s has a fixed --adv-norm, --adv-init and --adv-keep: "+
			"remove them, or use --adversarial pgd --adv-steps 1", s.Adversarial)
	}
	if s.Adversarial == AdversarialFree && s.AdvBatchNorm == NormUpdate && s.IsExplicit("adv-batch-norm") {
		report("--adv-batch-norm update does not apply to --adversarial free, which has no separate attack: remove it")
	}
	if s.Adversarial == AdversarialTRADES && s.AttackInit() == InitNone {
		report("--adv-init none cannot be used with --adversarial trades, whose attack has no gradient at the clean image")
	}

	onlyNormIsExplicit := s.IsExplicit("adv-norm") && !s.IsExplicit("adv-eps")
	if s.AdvNorm == AdvL2 && onlyNormIsExplicit && s.AdvEps != defaultEpsL2 {
		report("--adv-norm l2 would reuse --adv-eps %s, which is meant for linf: "+
			"specify --adv-eps and --adv-step-size, such as 128/255 and 15/255", s.AdvEps)
	}

	switch {
	case s.AdvAWPStart > 0 && s.AdvAWP == 0:
		report("--adv-awp-start requires --adv-awp")
	case s.Epochs > 0 && s.AdvAWPStart >= s.Epochs:
		report("--adv-awp-start %d must be less than --epochs %d", s.AdvAWPStart, s.Epochs)
	}
}

// AttacksInBF16 reports whether --adv-precision selects bfloat16, alone or around FP8.
func (s Spec) AttacksInBF16() bool { return s.AdvPrecision == BF16 || s.AdvPrecision == AdvFP8 }
