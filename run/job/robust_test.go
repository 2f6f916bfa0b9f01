package job

import (
	"strings"
	"testing"
)

func resolveRobust(t *testing.T, options string) Spec {
	t.Helper()
	s, err := Resolve(File("job.yaml", []byte("data: images\nrecipe: robust\n"+options)))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// These are the options of the run in docs/benchmarks.md.
func TestRobustRecipeMatchesBenchmark(t *testing.T) {
	want, err := Resolve(File("job.yaml", []byte(`{data: images, epochs: 27, image-size: "64:0-19,96:20-", batch-size: 128, lr: 0.15, warmup: 2, ema: 0.996,
  adversarial: nfgsm, adv-eps: 3/255, adv-start: 9, adv-warmup: 2, adv-watch-images: 300}`)))
	if err != nil {
		t.Fatal(err)
	}
	if want.Recipe, want.ExplicitOptions = RecipeRobust, ""; resolveRobust(t, "").ForData(miniPlaces) != want.ForData(miniPlaces) {
		t.Errorf("got %+v\nwant %+v", resolveRobust(t, ""), want)
	}
}

func TestRobustRecipeAdaptsToOptions(t *testing.T) {
	for options, natural := range map[string]int{
		"epochs: 1": 0, "epochs: 4": 1, "init: weights.pth": 0, "adv-start: 26": 26, "adv-start: 0": 0, "adversarial: free": 0, "adversarial: mart": 9,
		"model: simplevit": 30, "adv-eps: 8/255": 9,
	} {
		s := resolveRobust(t, options)
		if err := s.Validate(); err != nil || s.AdvStart != natural {
			t.Errorf("%s: %d natural epochs, want %d: %v", options, s.AdvStart, natural, err)
		}
		text, err := s.YAML()
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Resolve(RunFile("job.yaml", text)); err != nil || again != s {
			t.Errorf("%s: job.yaml resolves to %+v, want %+v: %v", options, again, s, err)
		}
	}
	for options, want := range map[string]string{
		"adv-start: 27": "must be less than --epochs", "adversarial: none": "--recipe best", "adversarial: free\nadv-start: 1": "--init",
	} {
		if err := resolveRobust(t, options).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", options, err, want)
		}
	}
	s := resolveRobust(t, "")
	next := s
	next.Epochs = 90
	if longer, err := s.Reconfigure(next, 10); err != nil || longer.AdvStart != 9 {
		t.Errorf("extended run: got adv-start %d, %v; want 9", longer.AdvStart, err)
	}
}
