package train

import (
	"cmp"
	"math"

	"mp/run/job"
	"mp/run/metrics/score"
)

// lossTolerance approximates the relative standard error, for one image, of the difference between two epochs' losses.
const lossTolerance = 0.5

// isBest reports whether the validation that is due beats the best so far. It compares the robust accuracy on held-out
// images if there is one and it differs, and otherwise --best-metric: by default the top-1 accuracy or, with few
// images, the loss. History.LastClassMetric must be that of this validation.
func (v *Validator) isBest(val score.Score, robust score.BatchMetrics) bool {
	j := v.state.Job
	history := &v.state.History
	if !j.canBeBest(v.state.Position.Epoch + 1) {
		return j.usesLegacyBest() // That rule keeps the latest non-adversarial epoch until there is an adversarial one.
	}
	best := &history.Best
	noBestYet := best.Epoch == 0 && best.Top1 == 0
	if noBestYet || !j.canBeBest(best.Epoch) {
		return true
	}
	if robust.Images > 0 {
		accuracy := fraction(robust.Top1, robust.Images)
		for _, e := range history.Ledger {
			if e.Epoch+1 == best.Epoch && e.HeldOut > 0 && e.RobustAccuracy() != accuracy {
				return accuracy > e.RobustAccuracy()
			}
		}
	}
	if j.Spec.SelectsByClassMetric() {
		return history.LastClassMetric > history.Ledger.classMetricAfter(best.Epoch)
	}
	if j.Spec.SelectsByLoss(val.Images) {
		lowest := math.Inf(1)
		for _, e := range history.Ledger {
			if e.ValLoss > 0 && j.canBeBest(e.Epoch+1) {
				lowest = min(lowest, e.ValLoss)
			}
		}
		// Later epochs are usually better, so one is rejected only if its loss is clearly above the lowest.
		return val.Loss <= lowest*(1+lossTolerance/math.Sqrt(float64(val.Images)))
	}
	return val.Top1 > best.Top1
}

// classMetricAfter returns the class metric after the given number of epochs, or -1 if none is recorded.
func (l Ledger) classMetricAfter(epochs int) float64 {
	for _, e := range l {
		if e.Epoch+1 == epochs && e.Validation != nil {
			if set := e.Validation.ClassMetric.List(); len(set) > 0 {
				return set[0].Value
			}
		}
	}
	return -1
}

// minImprovement is the relative decrease of the loss that early stopping counts as an improvement,
// as in PyTorch's ReduceLROnPlateau.
const minImprovement = 1e-4

// ShouldStopEarly reports whether the last --early-stop of the completed epochs brought no
// improvement. best is the number of epochs of the best checkpoint. Only a validation can stop a run.
func (l Ledger) ShouldStopEarly(s *job.Spec, completed, best int) bool {
	improved := best
	if s.StopOnPlateau {
		improved = cmp.Or(l.lastLossImprovement(), best)
	}
	return s.EarlyStop > 0 && best > 0 && s.ValidatesAfter(completed) && completed-improved >= s.EarlyStop
}

// lastLossImprovement returns the number of epochs at the last improvement, or 0 if the loss does
// not select the best checkpoint. On a plateau every epoch is within lossTolerance and becomes the
// best, without being an improvement.
func (l Ledger) lastLossImprovement() int {
	var last *LedgerEntry
	for i := range l {
		e := &l[i]
		if e.ValLoss == 0 || e.Validation == nil || !e.Validation.Best {
			continue
		}
		if last == nil || e.RobustAccuracy() > last.RobustAccuracy() || e.ValLoss < last.ValLoss*(1-minImprovement) {
			last = e
		}
	}
	if last == nil {
		return 0
	}
	return last.Epoch + 1
}

// canBeBest reports whether the weights after the given number of epochs are eligible as the run's result. In adversarial
// training their last update must have used the final eps, unless the run ends there.
func (j *Job) canBeBest(epochs int) bool {
	if !j.Spec.IsAdversarial() || epochs >= j.Spec.Epochs {
		return true
	}
	if j.usesLegacyBest() {
		return epochs > j.Spec.AdvStart
	}
	updatesPerEpoch := j.StepsPerEpoch() * j.Spec.Replays()
	return float64((epochs-j.Spec.AdvStart)*updatesPerEpoch-1) >= j.Spec.AdvWarmup*float64(updatesPerEpoch)
}

// hasBest reports whether there is an eligible best result. A resumed run may have one that canBeBest rejects.
func (st *State) hasBest() bool {
	epoch := st.History.Best.Epoch
	return epoch > 0 && st.Job.canBeBest(epoch)
}
