package metrics

import (
	"strings"
	"testing"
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
