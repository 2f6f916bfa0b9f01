package job

import (
	"slices"
	"strings"
	"testing"

	"mp/data/input"
)

var cifarImages = input.DatasetInfo{ImageSize: 32, Uniform: true}

// These are the options of the run in docs/recipes.md, with held-out images.
func TestRobust32RecipeMatchesMeasuredRun(t *testing.T) {
	want := resolveRecipe(t, RecipeFast, "model=smallnet epochs=8 batch-size=256 image-size=16:0-3,32:4- augment=flip pad-crop=1 pad-mode=reflect "+
		"label-smoothing=0 adversarial=nfgsm adv-eps=7/255 adv-start=1 adv-warmup=1 adv-watch-images=300").ForData(cifarImages)
	got := resolveRecipe(t, RecipeRobust32, "").ForData(cifarImages)
	if want.Recipe, want.ExplicitOptions = RecipeRobust32, got.ExplicitOptions; got != want {
		t.Errorf("the recipe differs from the run: %q", want.Changes(got))
	}
}

func TestRobust32RecipeAdaptsToOptions(t *testing.T) {
	for options, want := range map[string]string{
		"epochs=16":                   "image-size=16:0-7,32:8- adv-start=2 adv-warmup=2 warmup=0.64",
		"epochs=1":                    "image-size=32 adv-start=0 adv-warmup=0.125 augment=flip",
		"epochs=16 adv-start=15":      "adv-warmup=1",
		"adv-start=0":                 "adv-start=0 adv-warmup=1",
		"adv-eps=4/255":               "adv-step-size=4/255",
		"adv-watch=stop":              "adv-watch-images=300",
		"adversarial=free":            "adv-start=0 epochs=1",
		"adversarial=pgd adv-norm=l2": "adv-eps=128/255",
		"init=weights.pth":            "image-size=32 adv-start=0",
		"model=wrn-16-4":              "image-size=32 lr=0.02",
		"model=smallnet-silu":         "image-size=16:0-3,32:4- lr=0.1 aux-lr-factor=20",
		"augment=best":                "pad-crop=0 pad-mode=",
		"pad-crop=0":                  "pad-crop=0 pad-mode=",
		"pad-crop=4":                  "pad-crop=4 pad-mode=reflect",
		"layers=library":              "layers=library",
		"optimizer=sgd":               "momentum=0.9 ns-steps=0",
	} {
		s := resolveRecipe(t, RecipeRobust32, options).ForData(cifarImages)
		if err := s.Validate(); err != nil {
			t.Errorf("%s: %v", options, err)
		}
		for want := range strings.FieldsSeq(want) {
			name, _, _ := strings.Cut(want, "=")
			o := Options()[slices.IndexFunc(Options(), func(o Option) bool { return o.Name == name })]
			if got := name + "=" + o.Value(s); got != want {
				t.Errorf("%s: got %s, want %s", options, got, want)
			}
		}
		text, err := s.YAML()
		if err != nil {
			t.Fatal(err)
		}
		for _, layer := range []Layer{RunFile("job.yaml", text), File("job.yaml", text)} {
			if again, err := Resolve(layer); err != nil || len(s.Changes(again)) > 0 {
				t.Errorf("%s: changed by reading job.yaml back: %q, %v", options, s.Changes(again), err)
			}
		}
	}
	if err := resolveRecipe(t, RecipeRobust32, "adversarial=none").Validate(); err == nil || !strings.Contains(err.Error(), "--recipe fast") {
		t.Errorf("without an attack: got %v", err)
	}
}

func TestRobust32RecipeHalvesOnlySupportedSizes(t *testing.T) {
	for size, want := range map[int]string{28: "28", 64: "32:0-3,64:4-"} {
		s := resolveRecipe(t, RecipeRobust32, "").ForData(input.DatasetInfo{ImageSize: size, Uniform: true})
		if s.ImageSize != want || s.Input().Size != size {
			t.Errorf("%d px: got image-size %s and val-size %s, want %s and %d", size, s.ImageSize, s.ValSize, want, size)
		}
	}
}

func TestExtendedRobust32RunKeepsItsAttackSchedule(t *testing.T) {
	s := resolveRecipe(t, RecipeRobust32, "").ForData(cifarImages)
	next := s
	next.Epochs = 32
	got, err := s.Reconfigure(next, 6)
	if err != nil || got.AdvStart != 1 || got.AdvWarmup != 1 {
		t.Errorf("got %q, %v", s.Changes(got), err)
	}
}

func TestEvaluationEpsIsThatOfTheThreat(t *testing.T) {
	for _, c := range []struct{ recipe, options, want string }{
		{RecipeRobust32, "", "8/255"},
		{RecipeRobust32, "adv-eps=4/255", "4/255"},
		{RecipeRobust32, "adversarial=pgd adv-norm=l2 adv-eps=7/255", "7/255"},
		{RecipeRobust, "", "2/255"},
		{RecipeBest, "adversarial=pgd adv-eps=3/255", "3/255"},
	} {
		if got := resolveRecipe(t, c.recipe, c.options).EvaluationEps(); got != c.want {
			t.Errorf("%s with %q: got %s, want %s", c.recipe, c.options, got, c.want)
		}
	}
}
