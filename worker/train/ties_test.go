package train_test

import (
	"testing"

	"mp/run/job"
	"mp/run/metrics/score"
	"mp/test/testjob"
	"mp/worker/train"
)

func TestLowerLossBreaksTies(t *testing.T) {
	plateau := []uint64{5, 5, 5, 5}
	for name, c := range map[string]struct {
		configure    func(*job.Spec)
		top1, robust []uint64 // by epoch, of 6 images
		best, ended  int
	}{
		"equal accuracy":                      {top1: plateau, best: 3, ended: 4},
		"accuracy comes first":                {top1: []uint64{5, 5, 4, 4}, best: 2, ended: 4},
		"robust accuracy comes first":         {top1: plateau, robust: []uint64{3, 3, 2, 2}, best: 2, ended: 4},
		"released job":                        {configure: func(s *job.Spec) { s.TiesByLoss = false }, top1: plateau, best: 1, ended: 4},
		"a tie does not delay early stopping": {configure: func(s *job.Spec) { s.EarlyStop = 2 }, top1: plateau, best: 3, ended: 3},
		"fine-tuning":                         {configure: func(s *job.Spec) { s.Recipe = job.RecipeFinetune }, top1: plateau, best: 3, ended: 4},
		"equal class metric":                  {configure: func(s *job.Spec) { s.BestMetric = job.MetricMacroF1 }, top1: []uint64{5, 4, 3, 6}, best: 3, ended: 4},
	} {
		t.Run(name, func(t *testing.T) {
			s := testjob.Cheap(t)
			s.Epochs = 4
			if c.configure != nil {
				c.configure(&s)
			}
			r := newReplica(t, s, testjob.Images(t))
			history := &r.State.History

			losses := []score.BatchMetrics{{Loss: 900}, {Loss: 800}, {Loss: 700}, {Loss: 701}}
			for epoch := 0; !r.State.Finished(r.State.Position); epoch++ {
				r.State.Position.Step += r.Job.StepsPerEpoch()
				history.Ledger = append(history.Ledger, train.LedgerEntry{Epoch: epoch})
				history.Best.Loss = 0 // as after a resume
				var heldOut train.HeldOutMetrics
				if c.robust != nil {
					heldOut.Robust = score.BatchMetrics{Images: 6, Top1: c.robust[epoch]}
				}
				val := score.BatchMetrics{Images: 6, Top1: c.top1[epoch], Loss: losses[epoch].Loss}
				if err := r.CommitValidation(val, heldOut, 50); err != nil {
					t.Fatal(err)
				}
			}

			if history.Best.Epoch != c.best {
				t.Errorf("got the best epoch %d, want %d", history.Best.Epoch, c.best)
			}
			if r.State.Position.Epoch != c.ended {
				t.Errorf("got %d epochs, want %d", r.State.Position.Epoch, c.ended)
			}
		})
	}
}
