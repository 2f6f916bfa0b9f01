package job

import (
	"cmp"
	"slices"
	"strings"
)

// augmentations lists what training does to images.
func (s Spec) augmentations() string {
	const flip = "horizontal flip (--flip=false disables it)"
	steps := map[string][]string{
		AugmentFlip:   {"shift", flip},
		AugmentCourse: {"random resized crop", "rotation", "color gain", flip},
		AugmentBest:   {"random resized crop", "color jitter", flip},
		AugmentStrong: {"random resized crop", "color jitter", "TrivialAugment", "random erasing", flip},
	}[s.Augment]
	steps = slices.DeleteFunc(steps, func(step string) bool { return step == flip && !s.Flip })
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
	if s.Augment == AugmentNone && (s.Mixup > 0 || s.Cutmix > 0) {
		report("--mixup and --cutmix cannot be used with --augment none")
	}
}
