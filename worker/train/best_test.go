package train

import (
	"math"
	"testing"

	"mp/run/job"
	"mp/run/metrics/score"
)

func TestFewValidationImagesSelectByLoss(t *testing.T) {
	v := &Validator{state: &State{
		Job:      &Job{Spec: job.Spec{Recipe: job.RecipeFinetune}},
		Position: Position{Epoch: 2},
		History:  History{Best: Best{Score: score.Score{Top1: 80}, Epoch: 2}, Ledger: Ledger{{ValLoss: 1}, {Epoch: 1, ValLoss: 1.08}, {Epoch: 2}}},
	}}
	for s, want := range map[score.Score]bool{
		{Images: 25, Top1: 60, Loss: 1.09}: true, {Images: 25, Top1: 100, Loss: 1.11}: false, {Images: 25, Top1: 100, Loss: math.NaN()}: false,
		{Images: 5000, Top1: 81, Loss: 2}: true, {Images: 5000, Top1: 79, Loss: 0.5}: false,
	} {
		if got := v.isBest(s, score.BatchMetrics{}); got != want {
			t.Errorf("%+v is better: %v, want %v", s, got, want)
		}
	}
}
