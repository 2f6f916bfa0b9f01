package job

import (
	"strings"
	"testing"
)

func TestSlowEMAIsReported(t *testing.T) {
	const finetune = "recipe: finetune, init: w, "
	for options, want := range map[string]string{
		"epochs: 10, ema: 0.999, ema-warmup: none": "after its 40 updates, the initial weights are still 96.1 %", // 0.999^40
		"epochs: 10, ema: 0.9, ema-warmup: none":   "",
		"epochs: 10, ema: 0.999":                   "",
		"epochs: 10, ema: 0.999, ema-warmup: copy": "",
		"epochs: 10, recipe: singh2023":            "--ema-warmup ramp",
		finetune + "epochs: 2":                     "",
		finetune + "epochs: 1, ema: 0.9999":        "",
		finetune + "epochs: 3, ema: 0.9999":        "after its 8 updates, the linear probe's weights",
	} {
		if got := resolveJob(t, options).EMAWarning(4); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", options, got, want)
		}
	}
}

// A released run keeps its rule for early stopping, on which its final weights depend, until the
// user changes the option.
func TestReleasedRunsKeepTheirEarlyStopping(t *testing.T) {
	current := resolveJob(t, "recipe: finetune, init: w, early-stop: 2")
	released := current
	released.StopOnPlateau = false
	without := resolveJob(t, "recipe: finetune, init: w")
	if !current.StopOnPlateau || without.StopOnPlateau || current.Fingerprint(nil, nil) != released.Fingerprint(nil, nil) {
		t.Errorf("a new job has the rule: %v; one without early stopping: %v; want only the first, and no new fingerprint",
			current.StopOnPlateau, without.StopOnPlateau)
	}
	for _, c := range []struct {
		stored             Spec
		flags              string
		repeated, onResume bool
	}{
		{current, "epochs: 9", true, true}, {released, "epochs: 9", false, false}, {released, "early-stop: 2", false, false},
		{released, "early-stop: 3", false, true}, {without, "early-stop: 3", true, true},
	} {
		file, err := c.stored.YAML()
		if err != nil {
			t.Fatal(err)
		}
		if s, err := Resolve(RunFile("job.yaml", file), optionsLayer(c.flags)); err != nil || s.StopOnPlateau != c.repeated {
			t.Errorf("job file with early-stop %d and %s: got %v, %v", c.stored.EarlyStop, c.flags, s.StopOnPlateau, err)
		}
		if s, err := resumeJob(c.stored, c.flags, 1); err != nil || s.StopOnPlateau != c.onResume {
			t.Errorf("run with early-stop %d, resumed with %s: got %v, %v", c.stored.EarlyStop, c.flags, s.StopOnPlateau, err)
		}
	}
}

func TestBestMetricChangesAndConflicts(t *testing.T) {
	s := resolveJob(t, "epochs: 4")
	for metric, restarts := range map[string]bool{MetricTop1: false, MetricMacroF1: true} {
		if changes := s.MetricChanges(resolveJob(t, "epochs: 4, best-metric: "+metric)); (len(changes) > 0) != restarts {
			t.Errorf("%s: the metric changes by %v", metric, changes)
		}
	}
	if err := resolveJob(t, "adversarial: fgsm-rs, best-metric: macro-f1").Validate(); err == nil || !strings.Contains(err.Error(), "--adv-watch-images 0") {
		t.Errorf("with held-out images: got %v", err)
	}
}

func TestRunsKeepTheirRuleForTies(t *testing.T) {
	current := resolveJob(t, "epochs: 4")
	released := current
	released.TiesByLoss = false
	for want, stored := range map[bool]Spec{true: current, false: released} {
		file, err := stored.YAML()
		if err != nil {
			t.Fatal(err)
		}
		repeated, err := Resolve(File("job.yaml", file))
		if err != nil {
			t.Fatal(err)
		}
		if repeated.TiesByLoss != want {
			t.Errorf("repeated: got %v, want %v", repeated.TiesByLoss, want)
		}

		resumed, err := resumeJob(stored, "epochs: 9", 1)
		if err != nil {
			t.Fatal(err)
		}
		if resumed.TiesByLoss != want {
			t.Errorf("resumed: got %v, want %v", resumed.TiesByLoss, want)
		}
	}
}
