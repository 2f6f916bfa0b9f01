package job

import (
	"fmt"
	"strings"
	"testing"
)

func TestAugmentationOptionsWithoutEffectAreErrors(t *testing.T) {
	for _, c := range []struct {
		spec Spec
		want string // empty: valid
	}{
		{Spec{Augment: AugmentFlip, ImageSize: "32", PadCrop: 4, PadMode: PadReflect, Erase: 0.5, Noise: 0.25, ExtraData: "x", ExtraFraction: 0.7}, ""},
		{Spec{Augment: AugmentCrop, CropScale: 0.2, RandAugment: 9}, ""},
		{Spec{Augment: AugmentBest, PadCrop: 4}, "requires --augment flip"},
		{Spec{Augment: AugmentFlip, ImageSize: "16:0-1,32:2-", PadCrop: 16}, "less than the image size"},
		{Spec{Augment: AugmentFlip, PadMode: PadReflect, ExplicitOptions: "pad-mode"}, "requires --pad-crop"},
		{Spec{Augment: AugmentFlip, CropScale: 0.2}, "--crop-scale"},
		{Spec{Augment: AugmentStrong, RandAugment: 9}, "--rand-augment"},
		{Spec{Augment: AugmentNone, Erase: 0.1}, "--erase"},
		{Spec{Noise: 0.25, Adversarial: AdversarialPGD}, "--noise"},
		{Spec{ExtraData: "x"}, "requires --extra-fraction"},
		{Spec{ExtraFraction: 0.7}, "requires --extra-data"},
		{Spec{ExtraData: "x", ExtraFraction: 0.7, LinearProbe: true}, "--linear-probe"},
	} {
		got := ""
		if c.spec.Adversarial == "" {
			c.spec.Adversarial = AdversarialNone
		}
		c.spec.checkAugmentation(func(format string, args ...any) { got += fmt.Sprintf(format, args...) })
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
