package job

import (
	"cmp"
	"fmt"
	"strconv"

	"mp/data/input"
	"mp/internal/arch"
)

// This file defines the recipe robust32: the recipe fast with N-FGSM, for images of about 32 pixels and a threat
// of 8/255. model/DESIGN.md has the reasons for its settings.

const robust32Epochs = 8

// The training eps is below the threat's, because a short run loses clean accuracy to a strong attack.
const robust32Eps, robust32ThreatEps = "7/255", "8/255"

// setRobust32Attack sets the attack and its l-infinity eps if they are unset.
func setRobust32Attack(s *Spec) {
	s.Adversarial = cmp.Or(s.Adversarial, AdversarialNFGSM)
	if s.AdvNorm != AdvL2 {
		s.AdvEps = cmp.Or(s.AdvEps, robust32Eps)
	}
}

// robust32Settings returns the recipe's default options and hyperparameters for model m, given the options in s.
func robust32Settings(m Model, s Spec) (Spec, hyperparameters) {
	s.Epochs = cmp.Or(s.Epochs, robust32Epochs)
	d, hyper := fastSettings(m, s)
	hyper.epochs = robust32Epochs

	d.Recipe = RecipeRobust32
	d.BatchSize = 2 * fastBatch
	d.LabelSmoothing = 0
	d.Augment = AugmentFlip
	disablesPadding := s.PadCrop == 0 && s.IsExplicit("pad-crop")
	if cmp.Or(s.Augment, AugmentFlip) == AugmentFlip && !disablesPadding {
		d.PadCrop = 1
		d.PadMode = PadReflect
	}
	return d, hyper
}

// setRobust32Schedule sets the held-out images, and the start and warmup of the attacks, in the defaults d of job s. Each
// takes an eighth of the epochs.
func setRobust32Schedule(d *Spec, s Spec) {
	if !d.IsAdversarial() {
		return
	}
	if s.Init == "" && d.Adversarial != AdversarialFree { // Init names pretrained weights
		d.AdvStart = d.Epochs / 8
	}

	attackedEpochs := max(0, d.Epochs-cmp.Or(s.AdvStart, d.AdvStart))
	d.AdvWarmup = min(float64(d.Epochs)/8, float64(attackedEpochs))
	d.AdvWatchImages = robustHeldOutImages
}

// robust32ImageSize returns the recipe's image-size for a given validation size. A randomly initialized smallnet
// trains at half of it for half of the epochs.
func (s Spec) robust32ImageSize(size int) string {
	smallEpochs := s.Epochs / 2
	isSmallNet := s.Model == ModelSmallNet || s.Model == arch.SmallNetSiLU
	if !isSmallNet || s.Init != "" || smallEpochs == 0 || size/2 < input.MinSize {
		return strconv.Itoa(size)
	}
	return fmt.Sprintf("%d:0-%d,%d:%d-", size/2, smallEpochs-1, size, smallEpochs)
}
