package train

import (
	"math"
	"testing"

	"mp/data"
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

func TestOnlyValidMetricsSelect(t *testing.T) {
	adversarial := func(role string, heldOut int) job.Spec {
		return job.Spec{ValRole: role, Adversarial: job.AdversarialPGD, AdvWatchImages: heldOut, Epochs: 2}
	}
	headless := job.Spec{ValRole: job.ValHeldOut, Objective: job.ObjectiveFeatures, AdvWatchImages: 10}
	headless.TrainingMethod = "features.json"

	// The second epoch has the lower validation accuracy, and the first has 5 of 10 robust images.
	for name, c := range map[string]struct {
		spec   job.Spec
		robust uint64
		want   bool
	}{
		"held-out images":            {spec: job.Spec{ValRole: job.ValHeldOut}},
		"earlier release":            {spec: job.Spec{}},
		"test split":                 {spec: job.Spec{ValRole: job.ValTest}, want: true},
		"training images":            {spec: job.Spec{ValRole: job.ValTrained}, want: true},
		"clean accuracy of a method": {spec: job.Spec{ValRole: job.ValHeldOut, Objective: job.ObjectiveRobust}, want: true},
		"clean accuracy of PGD":      {spec: adversarial(job.ValHeldOut, 0), want: true},
		"collapse next to a test":    {spec: adversarial(job.ValTest, 10), robust: 1},
		"robust tie next to a test":  {spec: adversarial(job.ValTest, 10), robust: 5, want: true},
		"untrained head":             {spec: headless, robust: 1, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			sampler, err := data.NewSampler(0, 8, 4, false)
			if err != nil {
				t.Fatal(err)
			}
			v := &Validator{state: &State{
				Job:      &Job{Spec: c.spec, Sampler: sampler},
				Position: Position{Epoch: 1},
				History:  History{Best: Best{Score: score.Score{Top1: 80}, Epoch: 1}, Ledger: Ledger{{HeldOut: 10, Robust: 5}}},
			}}

			robust := score.BatchMetrics{Images: uint64(c.spec.AdvWatchImages), Top1: c.robust}
			if got := v.isBest(score.Score{Images: 10, Top1: 70}, robust); got != c.want {
				t.Errorf("the second epoch is the best: %t, want %t", got, c.want)
			}
		})
	}
}
