package job

import (
	"errors"
	"strings"
	"testing"
)

func adversarialMethods() []string {
	return []string{AdversarialPGD, AdversarialAPGD, AdversarialFGSMRS, AdversarialNFGSM, AdversarialFree, AdversarialTRADES, AdversarialMART}
}

func TestAdversarialDefaultsMatchPapers(t *testing.T) {
	for strategy, want := range map[string]struct {
		eps, step string
		steps     int
		beta      float64
	}{
		"pgd": {"8/255", "2/255", 7, 0}, "fgsm-rs": {"8/255", "10/255", 1, 0}, "nfgsm": {"8/255", "8/255", 1, 0},
		"apgd": {"8/255", "16/255", 2, 0}, "free": {"8/255", "8/255", 8, 0}, "trades": {"8/255", "2/255", 10, 6}, "mart": {"8/255", "2/255", 10, 5},
	} {
		for _, recipe := range []string{RecipeCourse, RecipeBest} {
			for _, model := range ModelNames() {
				s, err := Default(Spec{Recipe: recipe, Model: model, Adversarial: strategy, Augment: AugmentStrong})
				s.Data = "d"
				if err == nil {
					err = s.Validate()
				}
				if err != nil {
					t.Errorf("%s %s %s: %v", strategy, recipe, model, err)
				}
				if s.AdvEps != want.eps || s.AdvStepSize != want.step || s.AdvSteps != want.steps || s.AdvBeta != want.beta {
					t.Errorf("%s: eps %s in %d steps of %s, beta %g; want %+v", strategy, s.AdvEps, s.AdvSteps, s.AdvStepSize, s.AdvBeta, want)
				}
			}
		}
	}
	s, err := Default(Spec{Adversarial: AdversarialFGSMRS, AdvEps: "4/255"})
	if err != nil || s.AdvStepSize != "5/255" {
		t.Errorf("half the eps: got step size %s, %v; want 5/255", s.AdvStepSize, err)
	}
	free, err := Default(Spec{Model: ModelSimpleNet, Adversarial: AdversarialFree})
	if err != nil || free.Epochs != 8 || free.Warmup != .5 || free.Replays() != 8 {
		t.Errorf("free: got %d epochs, warmup %g, %d replays, %v; want 60/8, 4/8 and 8", free.Epochs, free.Warmup, free.Replays(), err)
	}
	if text := s.Table(80, nil); !strings.Contains(text, "adv-step-size") {
		t.Errorf("the table of an adversarial run does not show its attack:\n%s", text)
	}
	natural, err := Default(Spec{})
	if text := natural.Table(80, nil); err != nil || strings.Contains(text, "adv-") || !strings.Contains(text, "adversarial") {
		t.Errorf("a natural run's table: %v\n%s", err, text)
	}
}

func TestL2DefaultEps(t *testing.T) {
	for eps, want := range map[string][2]string{"": {"128/255", "32/255"}, "3": {"3", "191.25/255"}} {
		s, err := Default(Spec{Adversarial: AdversarialPGD, AdvNorm: AdvL2, AdvEps: eps})
		s.Data, s.AdvNorm = "d", AdvL2
		if err := errors.Join(err, s.Validate()); err != nil || [2]string{s.AdvEps, s.AdvStepSize} != want {
			t.Errorf("--adv-eps %q: eps %s, step %s, %v; want %v", eps, s.AdvEps, s.AdvStepSize, err, want)
		}
		if got := s.TrainingAttack(); got != "pgd (l2, eps "+want[0]+")" {
			t.Errorf("got attack %q, want pgd in l2 with eps %s", got, want[0])
		}
	}
}

func TestValidateRejectsInvalidAdversarialOptions(t *testing.T) {
	for _, c := range []struct {
		strategy string
		change   func(*Spec)
		want     string
	}{
		{"pgd", func(s *Spec) { s.AdvEps = "8" }, "--adv-eps 8 exceeds the pixel range of 0 to 1: did you mean 8/255?"},
		{"pgd", func(s *Spec) { s.AdvEps = "300/255" }, "exceeds the pixel range"},
		{"pgd", func(s *Spec) { s.AdvEps = "0" }, "expected a positive number or a fraction"},
		{"pgd", func(s *Spec) { s.AdvEps = "" }, `--adv-eps "": expected a positive number`},
		{"pgd", func(s *Spec) { s.AdvStepSize = "2" }, "did you mean 2/255?"},
		{"pgd", func(s *Spec) { s.AdvSteps = 0 }, "--adv-steps 0: must be 1 to 1000"},
		{"nfgsm", func(s *Spec) { s.AdvSteps = 2 }, "single-step attack"},
		{"pgd", func(s *Spec) { s.AdvBeta = 1 }, "--adv-beta applies only to"},
		{"trades", func(s *Spec) { s.AdvBeta = 0 }, "disables the robust loss term of trades"},
		{"pgd", func(s *Spec) { s.AdvWarmup = 1000 }, "lower --adv-warmup"},
		{"pgd", func(s *Spec) { s.AdvClean = 1 }, "--adv-clean 1: must be at least 0 and less than 1"},
		{"free", func(s *Spec) { s.AdvStepSize = "2/255" }, "always equals --adv-eps"},
		{"mart", func(s *Spec) { s.Mixup = .2 }, "needs one label per image"},
		{"nfgsm", func(s *Spec) { s.AdvNorm = AdvL2 }, "has a fixed --adv-norm"},
		{"fgsm-rs", func(s *Spec) { s.AdvInit = InitNone }, "has a fixed --adv-norm"},
		{"free", func(s *Spec) { s.AdvKeep = KeepBest }, "has a fixed --adv-norm"},
		{"free", func(s *Spec) { s.AdvBatchNorm, s.ExplicitOptions = NormUpdate, "adv-batch-norm" }, "has no separate attack"},
		{"trades", func(s *Spec) { s.AdvInit = InitNone }, "no gradient at the clean image"},
		{"pgd", func(s *Spec) { s.AdvNorm, s.ExplicitOptions = AdvL2, "adv-norm" }, "would reuse --adv-eps 8/255"},
		{"pgd", func(s *Spec) { s.AdvAWPStart = 1 }, "--adv-awp-start requires --adv-awp"},
		{"pgd", func(s *Spec) { s.AdvAWP, s.AdvAWPStart = .01, s.Epochs }, "must be less than --epochs"},
		{"none", func(s *Spec) { s.AdvNorm = AdvL2 }, "the --adv-* options require adversarial training"},
		{"mart", func(s *Spec) { s.LabelSmoothing = .1 }, "cannot be used with --adversarial mart"},
		{"trades", func(s *Spec) { s.ClassWeights = WeightsBalanced }, "--class-weights cannot be used with --adversarial trades"},
		{"pgd", func(s *Spec) { s.AdvWatch, s.AdvWatchImages = WatchStop, 0 }, "requires held-out images: set --adv-watch-images above 0"},
		{"pgd", func(s *Spec) { s.AdvWatch = WatchPGD }, "single-step methods, --adversarial fgsm-rs and nfgsm"},
		{"none", func(s *Spec) { s.AdvEps = "8/255" }, "the --adv-* options require adversarial training"},
		{"pgd", func(s *Spec) { s.AdvBatchNorm = "batch" }, "must be one of eval, train"},
		{"pgd", func(s *Spec) { s.AdvPrecision = "fp64" }, "must be one of same, bf16"},
		{"free", func(s *Spec) { s.AdvPrecision = BF16 }, "reuses the training gradients"},
		{"none", func(s *Spec) { s.AdvPrecision = BF16 }, "the --adv-* options require adversarial training"},
	} {
		s, err := Default(Spec{Adversarial: c.strategy})
		if err != nil {
			t.Fatal(err)
		}
		s.Data = "d"
		c.change(&s)
		err = s.Validate()
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "problems") {
			t.Errorf("%s: got %v, want the single error %q", c.strategy, err, c.want)
		}
	}
}

func TestAdversarialJobFileRoundTrip(t *testing.T) {
	for _, strategy := range adversarialMethods() {
		want, err := Default(Spec{Adversarial: strategy})
		if err != nil {
			t.Fatal(err)
		}
		want.Data, want.AdvEps, want.AdvAWP = "d", "4/255", .005
		text, err := want.YAML()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Resolve(File("job.yaml", text)); err != nil || got != want {
			t.Errorf("%s read back\n got %+v, %v\nwant %+v", strategy, got, err, want)
		}
	}
}
