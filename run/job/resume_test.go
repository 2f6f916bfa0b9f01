package job

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"mp/data/input"
)

// optionsLayer returns the Layer for a text such as "epochs: 3, lr: 0.1".
func optionsLayer(text string) Layer {
	return File("test", []byte(strings.ReplaceAll(text, ", ", "\n")))
}

// resolveJob returns a resolved job for 32-pixel images.
func resolveJob(t *testing.T, text string) Spec {
	t.Helper()
	s, err := Resolve(optionsLayer("data: images"), optionsLayer(text))
	if err != nil {
		t.Fatal(err)
	}
	return s.ForData(input.DatasetInfo{ImageSize: 32, Uniform: true})
}

// resumeJob returns s as it is after a resume with changes, when done epochs are complete.
func resumeJob(s Spec, changes string, done int) (Spec, error) {
	next := s
	err := optionsLayer(changes)(&next)
	if err == nil {
		next, err = s.Reconfigure(next, done)
	}
	next = next.ForData(input.DatasetInfo{ImageSize: 32, Uniform: true})
	return next, errors.Join(err, next.Validate())
}

// The reference is a new run with the explicit options of both the first start and the resume.
func TestReconfigureMatchesNewJob(t *testing.T) {
	for _, c := range []struct{ first, changes, want string }{
		{"adversarial: nfgsm, adv-eps: 1/255", "adversarial: pgd, adv-eps: 8/255", ""},
		{"adversarial: pgd", "adv-eps: 4/255", "adversarial: pgd"},
		{"adversarial: pgd, adv-steps: 3", "adversarial: trades", "adv-steps: 3"},
		// Explicit values are kept even if they equal the defaults.
		{"adversarial: pgd, adv-steps: 7, adv-step-size: 2/255", "adversarial: mart, adv-eps: 4/255", "adv-steps: 7, adv-step-size: 2/255"},
		{"adversarial: trades, adv-beta: 3, adv-steps: 5", "adversarial: nfgsm", ""}, // nfgsm has neither option
		{"adversarial: mart, adv-eps: 4/255, adv-watch: stop", "adversarial: none", ""},
		{"adversarial: pgd, adv-step-size: 1/255, epochs: 8", "adversarial: free", "epochs: 8"},
		{"adversarial: free", "adv-steps: 4", "adversarial: free"},
		{"augment: strong", "adversarial: pgd", "augment: strong"},
		{"", "augment: strong", ""},
		{"mixup: 0", "augment: strong", "mixup: 0"},
		{"augment: strong", "augment: none", ""},
		{"", "optimizer: adamw", ""},
		{"lr: 0.01, momentum: 0.5", "optimizer: adamw", "lr: 0.01"},
		{"model: simplevit", "optimizer: sgd", "model: simplevit"},
		{"", "recipe: course", ""},
		{"recipe: course", "recipe: robust", ""},
		{"recipe: robust", "recipe: best", ""},
		{"epochs: 5", "epochs: 40", ""},
		{"epochs: 5, warmup: 1", "epochs: 40", "warmup: 1"},
		{"", "image-size: 64", ""},
		{"image-size: 128", "image-size: 16", ""},
		{"image-size: 128, antialias: false", "image-size: 16", "antialias: false"},
		{"val-size: 32", "image-size: 64", "val-size: 32"},
		{"", "val-size: 64", ""},
		{"recipe: course", "val-size: 64", "recipe: course, interpolation: bilinear"}, // chosen from the data at the first start
		{"recipe: course", "image-size: 64", "recipe: course"},
	} {
		s := resolveJob(t, c.first)
		got, err := resumeJob(s, c.changes, 0)
		want := resolveJob(t, strings.TrimSuffix(c.changes+", "+c.want, ", "))
		want.ChannelsLast = s.ChannelsLast // machine options are not derived again
		if err != nil || len(want.Changes(got)) > 0 {
			t.Errorf("{%s} resumed with {%s}: %v; from a new run it differs in %q", c.first, c.changes, err, want.Changes(got))
		}
		if same, err := resumeJob(s, c.first, 2); err != nil || same != s {
			t.Errorf("{%s} resumed with the same options: %v, %q", c.first, err, s.Changes(same))
		}
	}
}

func TestReconfigureWithoutExplicitOptions(t *testing.T) {
	s := resolveJob(t, "adversarial: nfgsm, adv-eps: 1/255, lr: 0.03")
	s.ExplicitOptions = ""
	got, err := resumeJob(s, "adversarial: pgd, adv-eps: 8/255, optimizer: adamw", 1)
	hasPGDDefaults := got.AdvSteps == 7 && got.AdvStepSize == "2/255"
	if err != nil || !hasPGDDefaults || got.LR != .03 {
		t.Errorf("got %d steps of %s at lr %g, %v; want 7 of 2/255 at 0.03", got.AdvSteps, got.AdvStepSize, got.LR, err)
	}
}

func TestAttacksStartAtResumedEpoch(t *testing.T) {
	s := resolveJob(t, "epochs: 4")
	if got, err := resumeJob(s, "adversarial: pgd, adv-warmup: 2, epochs: 8", 4); err != nil || got.AdvStart != 4 || got.AdvWarmup != 2 {
		t.Errorf("got adv-start %d and adv-warmup %g, %v; want 4 and 2", got.AdvStart, got.AdvWarmup, err)
	}
	if _, err := resumeJob(s, "adversarial: pgd", 4); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "increase --epochs") {
		t.Errorf("with no epoch left: got %v", err)
	}
}

func TestMetricChanges(t *testing.T) {
	const pgd = "adversarial: pgd, "
	for _, c := range []struct{ a, b, want string }{
		{"", "lr: 0.5, epochs: 3, batch-size: 8, ema: 0, val-batch: 7", ""},
		{pgd + "adv-eps: 8/255", "adversarial: trades, adv-eps: 0.031372549", ""},
		{"", pgd + "adv-watch-images: 0", "adv-eps"},
		{pgd + "adv-eps: 8/255", pgd + "adv-eps: 4/255", "adv-eps"},
		{pgd + "seed: 1", pgd + "adv-watch-images: 9", "adv-watch-images"},
		{"", "val-size: 64", "val-size"},
		{"", "scale: 40", "scale"},
		{"", "interpolation: bicubic", "interpolation"},
		{"", "mean: 0.5", "mean"},
		{"", "val-split: 0.2", "val-split"},
	} {
		var got []string
		for _, change := range resolveJob(t, c.a).MetricChanges(resolveJob(t, c.b)) {
			got = append(got, strings.Fields(change)[0])
		}
		if !slices.Equal(got, strings.Fields(c.want)) {
			t.Errorf("{%s} to {%s}: got %q, want %q", c.a, c.b, got, c.want)
		}
	}
}
