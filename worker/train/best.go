package train

import (
	"cmp"
	"math"
	"slices"

	"mp/run/job"
	"mp/run/metrics/score"
)

// lossTolerance approximates the relative standard error, for one image, of the difference between two epochs' losses.
const lossTolerance = 0.5

// classMetricRounding bounds, in percent, the difference between equal means over classes whose terms are in another order.
const classMetricRounding = 1e-10

// isBest reports whether the validation that is due beats the best so far. It compares the robust accuracy on held-out
// images if there is one and it differs, and otherwise --best-metric: by default the top-1 accuracy or, with few
// images, the loss. The loss also decides between equal accuracies. History.LastClassMetric must be that of this validation.
// An unsupervised job has only the loss.
func (v *Validator) isBest(val score.Score, robust score.BatchMetrics) bool {
	j := v.state.Job
	history := &v.state.History
	if !j.canBeBest(v.state.Position.Epoch + 1) {
		return false
	}
	best := &history.Best
	noBestYet := best.Epoch == 0 && best.Top1 == 0
	if noBestYet || !j.canBeBest(best.Epoch) || j.Spec.ExplainLastIsBest() != "" {
		return true
	}
	if j.Spec.IsUnsupervised() {
		previous := history.Ledger.findAfter(best.Epoch).Validation
		return previous == nil || math.IsNaN(float64(previous.Loss)) || val.Loss < float64(previous.Loss)
	}
	if order := v.compareRobustWithBest(robust); order != 0 || !j.Spec.SelectsByValidation() {
		return order >= 0
	}
	if tied := v.findTiedBest(val, robust); tied != nil {
		return val.Loss < float64(tied.Validation.Loss)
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

// compareRobustWithBest orders a robust accuracy and that of the best epoch as cmp.Compare does. It returns 0 if either is unknown.
func (v *Validator) compareRobustWithBest(robust score.BatchMetrics) int {
	history := &v.state.History
	best := history.Ledger.findAfter(history.Best.Epoch)
	if robust.Images == 0 || best.HeldOut == 0 {
		return 0
	}
	return cmp.Compare(fraction(robust.Top1, robust.Images), best.RobustAccuracy())
}

// findTiedBest returns the entry of the best epoch if the job breaks ties by loss and the validation that is due has the
// same accuracies. Otherwise it returns nil. Unlike History.Best, the entry still has its loss after a resume.
func (v *Validator) findTiedBest(val score.Score, robust score.BatchMetrics) *LedgerEntry {
	spec := &v.state.Job.Spec
	history := &v.state.History
	best := history.Ledger.findAfter(history.Best.Epoch)
	if !spec.TiesByLoss || spec.IsUnsupervised() || !v.state.hasBest() || best.Validation == nil {
		return nil
	}

	isEqual := val.Top1 == best.Validation.Top1
	if spec.SelectsByClassMetric() {
		isEqual = math.Abs(history.LastClassMetric-history.Ledger.classMetricAfter(history.Best.Epoch)) < classMetricRounding
	}
	isEqual = isEqual || !spec.SelectsByValidation()
	if !isEqual || v.compareRobustWithBest(robust) != 0 {
		return nil
	}
	return &best
}

// findAfter returns the entry that completes the given number of epochs, or a zero one.
func (l Ledger) findAfter(epochs int) LedgerEntry {
	for _, e := range slices.Backward(l) {
		if e.Epoch+1 == epochs {
			return e
		}
	}
	return LedgerEntry{}
}

// classMetricAfter returns the class metric after the given number of epochs, or -1 if none is recorded.
func (l Ledger) classMetricAfter(epochs int) float64 {
	if validation := l.findAfter(epochs).Validation; validation != nil {
		if set := validation.ClassMetric.List(); len(set) > 0 {
			return set[0].Value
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
	improved := cmp.Or(l.findAfter(best).TiedSince, best)
	if s.StopOnPlateau {
		improved = cmp.Or(l.lastLossImprovement(s.MethodStart), improved)
	}
	return s.EarlyStop > 0 && best >= max(s.MethodStart, 1) && s.ValidatesAfter(completed) && completed-improved >= s.EarlyStop
}

// lastLossImprovement returns the number of epochs at the last improvement, or 0 if the loss does
// not select the best checkpoint. On a plateau every epoch is within lossTolerance and becomes the
// best, without being an improvement.
func (l Ledger) lastLossImprovement(methodStart int) int {
	var last *LedgerEntry
	for i := range l {
		e := &l[i]
		if e.ValLoss == 0 || e.Validation == nil || !e.Validation.Best {
			continue
		}
		if e.Epoch+1 < methodStart {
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

// canBeBest reports whether the weights after the given number of epochs are eligible as the run's result. The
// current method must have trained them. In adversarial training their last update must have used the final eps, unless the run ends there.
func (j *Job) canBeBest(epochs int) bool {
	if epochs < j.Spec.MethodStart {
		return false
	}
	if !j.Spec.IsAdversarial() || epochs >= j.Spec.Epochs {
		return true
	}
	updatesPerEpoch := j.StepsPerEpoch() * j.Spec.Replays()
	return float64((epochs-j.Spec.AdvStart)*updatesPerEpoch-1) >= j.Spec.AdvWarmup*float64(updatesPerEpoch)
}

// hasBest reports whether there is an eligible best result. A resumed run may have one that canBeBest rejects.
func (st *State) hasBest() bool {
	epoch := st.History.Best.Epoch
	return epoch > 0 && st.Job.canBeBest(epoch)
}
