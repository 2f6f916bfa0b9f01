package job

import (
	"slices"
	"strings"
	"testing"

	"mp/data/input"
)

// resolveRecipe resolves a recipe under options written as "epochs=10 lr=0.2".
func resolveRecipe(t *testing.T, name, options string) Spec {
	t.Helper()
	text := strings.NewReplacer("=", ": ", " ", "\n").Replace("data=d recipe=" + name + " " + options)
	s, err := Resolve(File("flags", []byte(text)))
	if err != nil {
		t.Fatal(err)
	}
	if s.ExtraFraction > 0 {
		s.ExtraData = "generated"
	}
	return s
}

func publishedNames() []string {
	return slices.DeleteFunc(RecipeNames(), func(name string) bool { return !FindRecipe(name).isPublished() })
}

func TestRecipeFilesAreCompleteAndMatchNamedRecipes(t *testing.T) {
	if n := len(publishedNames()); n < 11 {
		t.Errorf("got %d published recipes, want at least 11", n)
	}
	for _, name := range RecipeNames() {
		r := FindRecipe(name)
		if r.Summary == "" || r.Dataset == "" || r.spec.Recipe != name {
			t.Errorf("%s: no summary, no dataset, or the file names recipe %q", name, r.spec.Recipe)
		}
		hasResults := r.Published != "" && r.Cost != "" && len(r.Differences) > 0
		hasGPUBatch := r.NeedsWeights() || r.GPUBatch != 0 && r.spec.BatchSize%r.GPUBatch == 0
		if complete := hasResults && hasGPUBatch && r.Classes != 0; r.isPublished() && !complete {
			t.Errorf("%s: incomplete header: %+v", name, r)
		}
		byName := resolveRecipe(t, name, "")
		if err := byName.Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		byFile, err := Resolve(File(name, []byte(r.File)))
		byFile.ExtraData = byName.ExtraData
		if changes := byName.Changes(byFile); err != nil || len(changes) > 0 || byFile.Name != byName.Name {
			t.Errorf("%s as a job file: %q, name %q, %v", name, changes, byFile.Name, err)
		}
	}
}

func TestOptionsOverrideARecipe(t *testing.T) {
	for _, c := range []struct{ recipe, options, want string }{
		{"rice2020", "", "name=rice2020 epochs=200 milestones=100,150 warmup=0 label-smoothing=0 ema=0 nesterov=false"},
		{"rice2020", "epochs=10", "milestones=5,7.5"},
		{"rice2020", "epochs=10 milestones=9", "milestones=9"},
		{"rice2020", "model=wrn-34-1 name=x", "model=wrn-34-1 name=x lr=0.1 epochs=200 clip-grad=0"},
		{"rice2020", "schedule=constant", "milestones= schedule-clock= warmup=0"},
		{"rice2020", "schedule=triangular epochs=30", "warmup=15"},
		{"rice2020", "adv-eps=4/255", "adv-step-size=1/255 adv-steps=10"},
		{"rice2020", "adv-norm=l2", "adv-eps=128/255 adv-step-size=32/255 adv-steps=10"},
		{"rice2020", "adv-norm=linf", "adv-eps=8/255 adv-step-size=2/255"},
		{"rice2020", "adversarial=fgsm-rs", "adv-steps=1 adv-step-size=10/255 adv-batch-norm=update"},
		{"rice2020", "adversarial=free", "epochs=25 milestones=12.5,18.75"},
		{"rice2020", "optimizer=adamw", "lr=0.002 momentum=0 weight-decay=0.05"},
		{"rice2020", "augment=best", "pad-crop=0 pad-mode="},
		{"awp2020", "adversarial=none", "adv-awp=0 adv-eps= adv-watch-images=0"},
		{"trades2019", "adversarial=pgd", "adv-eps=0.031 adv-beta=0 adv-steps=7"},
		{"wong2020", "epochs=30", "warmup=15 min-momentum=0.8"},
		{"wong2020", "schedule=step", "warmup=0 min-momentum=0"},
		{"wang2023", "epochs=40 ema=0", "warmup=1 ema-warmup= ema-stats="},
		{"wang2023", "adversarial=mart", "label-smoothing=0 adv-init="},
		{"salman2020", "image-size=112", "scale=128"},
		{"singh2023", "epochs=30", "warmup=2 lr=0.001 schedule-clock=interpolated"},
		{"singh2023", "epochs=3", "warmup=0.2 schedule-clock="},
		{"singh2023", "warmup=0", "warmup-lr=0"},
		{"fare", "epochs=1", "training-method=fare warmup=0.07 linear-probe=false"},
		{"fare", "training-method=mine.json", "training-method=mine.json lr=1e-05"},
		{"fare", "adversarial=pgd", "training-method="},
		{"tecoa", "adv-eps=2/255", "adv-step-size=0.5/255 adv-steps=10"},
	} {
		s := resolveRecipe(t, c.recipe, c.options)
		if err := s.Validate(); err != nil {
			t.Errorf("%s %s: %v", c.recipe, c.options, err)
		}
		for want := range strings.FieldsSeq(c.want) {
			name, _, _ := strings.Cut(want, "=")
			o := Options()[slices.IndexFunc(Options(), func(o Option) bool { return o.Name == name })]
			if got := name + "=" + o.Value(s); got != want {
				t.Errorf("%s %s: got %s, want %s", c.recipe, c.options, got, want)
			}
		}
	}
}

func TestEveryRecipeAcceptsEveryChoice(t *testing.T) {
	for _, o := range Options() {
		if !slices.Contains([]string{"optimizer", "schedule", "augment", "adversarial"}, o.Name) {
			continue
		}
		for _, name := range publishedNames() {
			for _, choice := range o.Choices {
				s := resolveRecipe(t, name, "epochs=1 "+o.Name+"="+choice)
				if err := s.Validate(); (err != nil) != (s.Noise > 0 && s.IsAdversarial()) {
					t.Errorf("%s --%s %s: %v", name, o.Name, choice, err)
				}
			}
		}
	}
}

// A run's job.yaml omits disabled options. The recipe must not enable them again.
func TestRunFileKeepsDisabledOptions(t *testing.T) {
	s := resolveRecipe(t, "cohen2019", "noise=0 pad-crop=0")
	text, err := s.YAML()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Resolve(RunFile("job.yaml", text)); err != nil || got != s {
		t.Errorf("changed by reading it back: %q, %v", s.Changes(got), err)
	}
}

func TestResumeWithMoreEpochsScalesMilestones(t *testing.T) {
	s := resolveRecipe(t, "rice2020", "epochs=10").ForData(input.DatasetInfo{ImageSize: 32, Uniform: true})
	next := s
	next.Epochs = 20
	got, err := s.Reconfigure(next, 3)
	if want := []string{"epochs 10 -> 20", "milestones 5,7.5 -> 10,15"}; err != nil || !slices.Equal(s.Changes(got), want) {
		t.Errorf("got %q, %v; want %q", s.Changes(got), err, want)
	}
}

func TestSummaryOmitsOverriddenOptions(t *testing.T) {
	if text := resolveRecipe(t, "rice2020", "schedule=constant").Summary(""); !strings.Contains(text, "defaults (--verbose") {
		t.Errorf("got\n%s", text)
	}
}

func TestSummaryOmitsOpenOptions(t *testing.T) {
	text := resolveRecipe(t, "best", "precision=bf16 seed=7").Summary("", "precision")
	if !strings.Contains(text, "options     seed 7 (--verbose") {
		t.Errorf("want only the seed among the options:\n%s", text)
	}
}

func TestRecipeWarnings(t *testing.T) {
	rice, salman, best := resolveRecipe(t, "rice2020", ""), resolveRecipe(t, "salman2020", ""), resolveRecipe(t, "best", "")
	for i, c := range []struct{ got, want string }{
		{rice.DataWarning(input.DatasetInfo{ImageSize: 32}, 10), ""},
		{rice.DataWarning(input.DatasetInfo{ImageSize: 32}, 100), "has 100 classes"},
		{rice.DataWarning(input.DatasetInfo{ImageSize: 128}, 10), "stored at 128 px"},
		{salman.DataWarning(input.DatasetInfo{ImageSize: 256}, 1000), ""},
		{salman.DataWarning(input.DatasetInfo{ImageSize: 64}, 1000), "is for ImageNet"},
		{best.DataWarning(input.DatasetInfo{ImageSize: 64}, 3) + best.ShardWarning(4), ""},
		{rice.ShardWarning(1) + salman.ShardWarning(4), ""},
		{rice.ShardWarning(4), "shards have 32 images"},
		{salman.ShardWarning(0), "--shards 4 matches"},
		{resolveRecipe(t, "rice2020", "batch-size=64").ShardWarning(1), "--batch-size 128 matches"},
	} {
		if !strings.Contains(c.got, c.want) || (c.got == "") != (c.want == "") {
			t.Errorf("case %d: got %q, want %q", i, c.got, c.want)
		}
	}
}

func TestScheduleOptionsWithoutEffectAreErrors(t *testing.T) {
	for options, want := range map[string]string{
		"milestones=3":                         "--milestones requires --schedule step",
		"schedule=step milestones=5,3":         "expected ascending",
		"schedule=step milestones=3 epochs=3":  "below --epochs 3",
		"schedule=step milestones=1,NaN,2":     "expected ascending",
		"min-momentum=0.8":                     "--min-momentum requires",
		"schedule=one-cycle min-momentum=0.95": "must not exceed --momentum",
		"schedule=one-cycle warmup-lr=0.01":    "--warmup-lr requires",
		"min-lr=1":                             "must not exceed --lr",
		"betas=0.9,0.95":                       "--betas requires",
		"optimizer=adamw betas=0.9":            "expected two numbers",
		"optimizer=adamw betas=0.9,NaN":        "expected two numbers",
		"ema=0 ema-stats=copy":                 "--ema-stats requires",
	} {
		if err := resolveRecipe(t, "best", options).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", options, err, want)
		}
	}
}
