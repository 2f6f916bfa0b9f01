package job

import (
	"fmt"
	"math"
)

// This file has the rules about validation results: which metric selects the best checkpoint, when
// a run stops early, and whether the validated weights reflect the training.

// The values of --best-metric.
const (
	MetricTop1             = "top1"
	MetricBalancedAccuracy = "balanced-accuracy"
	MetricMacroF1          = "macro-f1"
)

// The values of Spec.ValRole.
const (
	ValHeldOut = "held-out"
	ValTest    = "test"
	ValTrained = "trained"
)

// The values of Spec.Objective.
const (
	ObjectiveRobust   = "robust"   // the method has an attack
	ObjectiveFeatures = "features" // it does not train the head
)

// ExplainLastIsBest returns why no metric selects the best checkpoint, which is then the last one, or else "". Only a metric
// of the job's objective may select, on images that are neither trained on nor a test split.
func (s Spec) ExplainLastIsBest() string {
	hasRobustObjective := s.IsAdversarial() || s.Objective == ObjectiveRobust
	switch {
	case s.ValRole == "":
	case s.Objective == ObjectiveFeatures:
		return "the training method does not train the head"
	case !s.hasNoRobustSelection():
	case hasRobustObjective && s.BestMetric == "":
		return "no --adv-watch-images measure robustness"
	case s.ValRole == ValTest:
		return "validation uses the test split"
	case s.ValRole == ValTrained:
		return "validation uses training images"
	}
	return ""
}

// SelectsByValidation reports whether the validation images may affect which checkpoint is the best.
func (s Spec) SelectsByValidation() bool {
	return s.ExplainLastIsBest() == "" && s.ValRole != ValTest && s.ValRole != ValTrained
}

// SelectsByClassMetric reports whether a mean over classes selects the best checkpoint.
func (s Spec) SelectsByClassMetric() bool {
	return s.BestMetric == MetricBalancedAccuracy || s.BestMetric == MetricMacroF1
}

// SelectsByLoss reports whether the job is unsupervised, or a fine-tuning with too few validation images to rank its
// epochs by accuracy.
func (s Spec) SelectsByLoss(valImages int) bool {
	hasFewImages := s.Recipe == RecipeFinetune && s.BestMetric == "" && valImages < FewValidationImages
	return (hasFewImages || s.IsUnsupervised()) && s.SelectsByValidation()
}

// hasNoRobustSelection is false if robust accuracy on held-out images selects the best checkpoint.
func (s Spec) hasNoRobustSelection() bool { return !s.MeasuresRobustness() || s.AdvWatchImages == 0 }

// EarlyStopMessage returns the message for a run that stopped after epochs, with its best result in epoch
// best. It returns "" if the run did not stop early.
func (s Spec) EarlyStopMessage(epochs, best int) string {
	if s.EarlyStop == 0 || epochs >= s.Epochs {
		return ""
	}
	bestMayFollowImprovement := s.StopOnPlateau || s.TiesByLoss
	if bestMayFollowImprovement && epochs > s.EarlyStop {
		every := s.validationInterval()
		best = min(best, (epochs-s.EarlyStop)/every*every)
	}
	return fmt.Sprintf("stopped early after epoch %d of %d: no improvement since epoch %d (--early-stop %d)",
		epochs, s.Epochs, best, s.EarlyStop)
}

// RampsEMA reports whether the EMA's decay starts low. By default it does, except after a linear
// probe: the EMA of a short fine-tuning then interpolates between the probe's weights and the final ones.
func (s Spec) RampsEMA() bool {
	if s.EMAWarmup == "" {
		return !s.LinearProbe
	}
	return s.EMAWarmup != EMANone
}

// The fractions of the final EMA that may come from the weights at its start. Those of a linear
// probe are a useful model, unlike initial ones.
const (
	maxInitialFraction = 0.1
	maxProbeFraction   = 0.9
)

// EMAWarning returns a warning if the run is too short for its EMA to move away from the weights at
// its start, and otherwise "".
func (s Spec) EMAWarning(stepsPerEpoch int) string {
	updates := (s.Epochs*stepsPerEpoch - s.ProbeSteps(stepsPerEpoch)) * s.Replays()
	isRecipeInterpolation := s.LinearProbe && !s.IsExplicit("ema")
	if s.RampsEMA() || updates <= 0 || isRecipeInterpolation {
		return ""
	}

	start := "initial weights"
	limit := maxInitialFraction
	if s.LinearProbe {
		start = "linear probe's weights"
		limit = maxProbeFraction
	}

	fraction := math.Pow(s.EMA, float64(updates))
	if fraction <= limit {
		return ""
	}
	return fmt.Sprintf("the run is too short for --ema %g: after its %d updates, the %s are still %.1f %% of the average that is "+
		"validated and used as the model; add --ema-warmup ramp, or --ema 0", s.EMA, updates, start, 100*fraction)
}
