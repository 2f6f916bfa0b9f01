package job

import (
	"fmt"
	"strings"
	"testing"
)

func formatScaledOptions(s Spec) string {
	return fmt.Sprint(s.BatchSize, s.LR, s.Warmup, s.WeightDecay, s.EMA)
}

func TestScaleBatchAdaptsDefaultsOnce(t *testing.T) {
	for options, want := range map[string]string{
		"recipe: rice2020":                     "512 0.4 5 0.0005 0",
		"recipe: rice2020, epochs: 20":         "512 0.4 2 0.0005 0",
		"recipe: rice2020, optimizer: adamw":   "512 0.004 5 0.1 0",
		"recipe: rice2020, lr: 0.1, warmup: 0": "512 0.1 0 0.0005 0",
		"recipe: wang2023":                     "2048 0.8 10 0.0005 0.98015",
		"recipe: fast":                         "512 0.2 1.2 0.06 0",
	} {
		t.Run(options, func(t *testing.T) {
			s := resolveJob(t, options+", scale-batch: 4")
			if got := formatScaledOptions(s); got != want {
				t.Errorf("got %s, want %s", got, want)
			}

			file, err := s.YAML()
			if err != nil {
				t.Fatal(err)
			}
			repeated, err := Resolve(RunFile("job.yaml", file))
			if err != nil {
				t.Fatal(err)
			}
			if changes := s.Changes(repeated); changes != nil {
				t.Errorf("repeating the job changes %v", changes)
			}
		})
	}
}

func TestScaleBatchScalesDefaultsFromDataAndWeights(t *testing.T) {
	s, err := Resolve(ForWeights(true, 0.025), optionsLayer("recipe: finetune, scale-batch: 4"))
	if err != nil {
		t.Fatal(err)
	}
	s.AdaptBatchSize(50_000)
	if got, want := formatScaledOptions(s), "256 0.0004 1 0.02 0.960596"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSuggestedBatchEqualsScaleBatch(t *testing.T) {
	const options = "recipe: robust, optimizer: adamw"
	flags := resolveJob(t, options).SuggestBatch(16)
	followed := resolveJob(t, options+strings.NewReplacer(" --", ", ", " ", ": ").Replace(" "+flags))
	if got, want := formatScaledOptions(followed), formatScaledOptions(resolveJob(t, options+", scale-batch: 4")); got != want {
		t.Errorf("%s gives %s, want %s", flags, got, want)
	}
}
