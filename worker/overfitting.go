package worker

import (
	"context"
	"fmt"

	"mp/run/job"
	"mp/run/metrics"
	"mp/worker/train"
)

// A model that is trained against a single-step attack can learn to resist only that attack. Within one epoch its robust
// accuracy collapses, while its training accuracy rises: catastrophic overfitting (Wong et al., "Fast is better than free",
// 2020, section 5). A multi-step attack on held-out images detects it after each epoch, and --adv-watch selects the response.

// logCollapse logs a warning with advice if the robust accuracy collapsed in the epoch that was
// just validated.
func (v *viewRun) logCollapse() {
	if !v.replica.Validator.JustCollapsed() {
		return
	}
	history := &v.replica.State.History
	epoch := v.position().Epoch
	e := history.Ledger[len(history.Ledger)-1]
	text := fmt.Sprintf("catastrophic overfitting in epoch %d: PGD-%d accuracy is %.1f %% on %d held-out images "+
		"(%.1f %% without attack), while accuracy under the training attack is %.1f %%",
		epoch, train.HeldOutAttackSteps, 100*e.RobustAccuracy(), e.HeldOut, 100*e.CleanAccuracy(), 100*e.TrainAccuracy())
	advice := collapseAdvice(v.spec().AdvWatch, history.Best)
	if v.spec().TrainingMethod != "" {
		advice = "give the training method's attack more steps, a random start or a smaller eps"
	}
	v.emitMessage(metrics.Message{Topic: metrics.TopicOverfitting, Warning: true, Epoch: epoch, Text: text, Advice: advice})
}

// collapseAdvice describes what happens after a collapse with the given value of --adv-watch.
func collapseAdvice(response string, best train.Best) string {
	bestWeights := fmt.Sprintf("the best weights, of epoch %d", best.Epoch)
	needsBest := response == job.WatchRollback || response == job.WatchStop
	switch {
	case needsBest && best.Epoch == 0:
		return "eps has not reached its final value, so there are no best weights yet: train with nfgsm or pgd, or a smaller --adv-eps"
	case response == job.WatchRollback && best.Weights == nil:
		return bestWeights + ", are not available to restore: training continues"
	case response == job.WatchRollback:
		return "training continues from " + bestWeights
	case response == job.WatchPGD:
		return "training continues with pgd"
	case response == job.WatchStop:
		return "the run stops and keeps " + bestWeights
	}
	return "train with nfgsm or pgd, a smaller --adv-eps or a longer --adv-warmup; --adv-watch pgd switches automatically"
}

// stopIfCollapsed saves the state after a collapse, with --adv-watch stop, and returns an error
// that ends the job for all workers. Otherwise it returns nil.
func (v *viewRun) stopIfCollapsed(ctx context.Context) error {
	if v.spec().AdvWatch != job.WatchStop || !v.replica.Validator.JustCollapsed() {
		return nil
	}
	alternative := ""
	if epoch := v.replica.State.History.Best.Epoch; epoch > 0 {
		alternative = fmt.Sprintf(", or keep the best checkpoint, of epoch %d", epoch)
	}
	return v.saveAndStop(ctx, fmt.Errorf("catastrophic overfitting in epoch %d; use --resume with another --adv-watch%s: %w",
		v.position().Epoch, alternative, errJobFailed))
}
