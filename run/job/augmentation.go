package job

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// LeavesFlipOpen reports whether the job mirrors images only by default, so that the dataset decides. The course's and the
// published recipes keep their authors' setting.
func (s Spec) LeavesFlipOpen() bool {
	namesMirroring := s.IsExplicit("augment") && s.Augment == AugmentMirror
	isChosen := s.IsExplicit("flip") || namesMirroring || s.Recipe == RecipeCourse || FindRecipe(s.Recipe).isPublished()
	return s.Flip && s.Augment != AugmentNone && !isChosen
}

// NoFlipNote reports that the dataset has decided against mirroring.
const NoFlipNote = "using --flip=false: the classes look different when they are mirrored; --flip overrides this"

// describeAugmentations lists the training augmentations for the summary.
func (s Spec) describeAugmentations() string {
	const flip, jitter = "horizontal flip (--flip=false disables it)", "color jitter"
	steps := map[string][]string{
		AugmentMirror: {flip},
		AugmentFlip:   {"shift", flip},
		AugmentCourse: {"random resized crop", "rotation", "color gain", flip},
		AugmentCrop:   {"random resized crop", flip},
		AugmentBest:   {"random resized crop", jitter, flip},
		AugmentStrong: {"random resized crop", jitter, "TrivialAugment", "random erasing", flip},
	}[s.Augment]

	steps = slices.DeleteFunc(steps, func(step string) bool { return step == flip && !s.Flip })
	if s.PadCrop > 0 && s.Augment == AugmentFlip {
		steps[0] = fmt.Sprintf("pad by %d (%s) and crop", s.PadCrop, cmp.Or(s.PadMode, PadZeros))
	}
	if s.RandAugment > 0 {
		steps = append(steps, fmt.Sprintf("RandAugment %g", s.RandAugment))
	}
	if s.ColorJitter > 0 {
		steps = slices.DeleteFunc(steps, func(step string) bool { return step == jitter })
		steps = append(steps, fmt.Sprintf("color jitter %g", s.ColorJitter))
	}
	if s.Lighting > 0 {
		steps = append(steps, fmt.Sprintf("lighting noise %g", s.Lighting))
	}
	if s.Erase > 0 && s.Augment != AugmentStrong {
		steps = append(steps, "random erasing")
	}
	if s.Noise > 0 {
		steps = append(steps, fmt.Sprintf("Gaussian noise %g (in validation too)", s.Noise))
	}
	if s.Mixup > 0 {
		steps = append(steps, "mixup")
	}
	if s.Cutmix > 0 {
		steps = append(steps, "CutMix")
	}
	return cmp.Or(strings.Join(steps, ", "), AugmentNone)
}

// checkAugmentation reports options of the augmentation and of extra data that contradict each other.
func (s Spec) checkAugmentation(report func(string, ...any)) {
	augmentIs := func(names ...string) bool { return slices.Contains(names, s.Augment) }
	sizes, _ := ParseSizes(s.ImageSize) // none if they are auto or invalid
	hasExtra := s.ExtraData != ""
	erases := s.Erase > 0 || augmentIs(AugmentStrong)
	mixes := s.Mixup > 0 || s.Cutmix > 0
	rebalances := s.Sampling == SamplingBalanced || s.ClassWeights != ""

	for _, c := range []struct {
		violated bool
		message  string
	}{
		{augmentIs(AugmentNone) && mixes, "--mixup and --cutmix cannot be used with --augment none"},
		{augmentIs(AugmentNone) && s.Erase > 0, "--erase cannot be used with --augment none"},
		{augmentIs(AugmentNone) && (s.ColorJitter > 0 || s.Lighting > 0), "--color-jitter and --lighting cannot be used with --augment none"},
		{s.EraseMode == EraseNoise && s.IsExplicit("erase-mode") && !erases, "--erase-mode noise requires --erase; --erase-mode mean disables it"},
		{s.MixMode == MixShard && s.IsExplicit("mix-mode") && !mixes, "--mix-mode shard requires --mixup or --cutmix; --mix-mode image disables it"},
		{s.PadCrop > 0 && !augmentIs(AugmentFlip), "--pad-crop requires --augment flip; --pad-crop 0 disables it"},
		{s.PadMode != "" && s.PadCrop == 0 && s.IsExplicit("pad-mode"), "--pad-mode requires --pad-crop"},
		{s.CropScale > 0 && !augmentIs(AugmentCrop, AugmentBest, AugmentStrong), "--crop-scale requires --augment crop, best or strong; --crop-scale 0 disables it"},
		{s.RandAugment > 0 && augmentIs(AugmentNone, AugmentStrong), "--rand-augment requires --augment mirror, flip, course, crop or best; --rand-augment 0 disables it"},
		{s.Noise > 0 && s.IsAdversarial(), "--noise cannot be used with --adversarial, whose attacks clip the noise"},
		{s.Store == StoreWhole && s.optionNeedingSquares() != "", "--store whole cannot be used with " + s.optionNeedingSquares() + ": choose --store raw or jpeg"},
		{hasExtra && s.ExtraFraction == 0, "--extra-data requires --extra-fraction, such as 0.7"},
		{!hasExtra && s.ExtraFraction > 0, "--extra-fraction requires --extra-data PATH; --extra-fraction 0 trains without extra data"},
		{hasExtra && (rebalances || s.LinearProbe), "--extra-data cannot be used with --sampling balanced, --class-weights or --linear-probe"},
	} {
		if c.violated {
			report("%s", c.message)
		}
	}

	for _, r := range sizes {
		if s.PadCrop >= r.size {
			report("--pad-crop %d: must be less than the image size, %d", s.PadCrop, r.size)
		}
	}
}
