package metrics

import (
	"strings"
	"testing"

	"mp/run/job"
)

func summaryText(s Summary) string {
	var out strings.Builder
	NewConsole(ConsoleConfig{Out: &out}).Emit(Event{Kind: KindSummary, Summary: &s})
	return out.String()
}

func TestAdversarialSummaryLeadsWithRobustAccuracy(t *testing.T) {
	var f Findings
	for epoch, warnings := range [][]string{{"validation: constant predictions: early"}, {"training attack: eps out of reach: 50 %"},
		{"training attack: eps out of reach: 50 %", "validation: constant predictions: late"}} {
		robust := &Robust{Attack: "PGD-10", Norm: "linf", Eps: "8/255", Images: 500, Top1: float64(10 * (epoch + 1))}
		f.Add(Event{Validation: &Validation{Epoch: epoch + 1, Robust: robust, Warnings: warnings}})
	}
	s := Summary{Title: "scenenet", Adversarial: "pgd (linf, eps 8/255)", BestTop1: 50, BestEpoch: 2, Epochs: 3}
	if got := summaryText(s); !strings.Contains(got, "3 epochs\n  robust top-1 not measured") {
		t.Errorf("without held-out images:%s", got)
	}
	f.Fill(&s)
	want := `
scenenet, adversarial training with pgd (linf, eps 8/255), 3 epochs
  robust top-1 20.00% under PGD-10 (linf, eps 8/255), 500 held-out images
  warning      epoch 2, training attack: eps out of reach
  warning      epoch 3, validation: constant predictions
  best top-1   50.00% in epoch 2, on clean validation images
`
	if got := summaryText(s); !strings.HasPrefix(got, want) {
		t.Errorf("got%swant%s", got, want)
	}
}

func TestSummaryNamesSelectionByLoss(t *testing.T) {
	finetune := job.Spec{Recipe: job.RecipeFinetune}
	tests := map[string]struct {
		spec   job.Spec
		images int
		robust *Robust
		want   bool
	}{
		"few images":      {spec: finetune, images: 20, want: true},
		"many images":     {spec: finetune, images: job.FewValidationImages},
		"robust accuracy": {spec: finetune, images: 20, robust: &Robust{Images: 10}},
		"explicit metric": {spec: job.Spec{Recipe: job.RecipeFinetune, BestMetric: job.MetricTop1}, images: 20},
		"another recipe":  {images: 20},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			var f Findings
			f.Add(Event{Validation: &Validation{Epoch: 1, Images: test.images, Top1: 80, Loss: 0.47, Robust: test.robust}})
			f.Add(Event{Validation: &Validation{Epoch: 2, Images: test.images, Top1: 75, Loss: 0.49, Robust: test.robust}})

			s := Summary{BestTop1: 75, BestEpoch: 2}
			f.FillSelection(&s, test.spec)
			got := summaryText(s)
			if strings.Contains(got, "best by      validation loss, 0.4900\n") != test.want {
				t.Errorf("got%swant the loss of epoch 2: %t", got, test.want)
			}
		})
	}
}

func TestManySkippedUpdatesAreAWarning(t *testing.T) {
	for skipped, want := range map[int]int{0: 0, 25: 0, 26: 1, 100: 1} {
		var earlier, later Findings
		earlier.Add(Event{Step: &Step{Update: 4, SkippedSteps: min(skipped, 4)}})
		later.Add(Event{Step: &Step{Update: 100, SkippedSteps: skipped}})
		earlier.Merge(later)
		var s Summary
		earlier.Fill(&s)
		if len(s.Warnings) != want {
			t.Errorf("%d of 100 skipped: got the warnings %q, want %d", skipped, s.Warnings, want)
		}
	}
}
