package stored

import (
	"fmt"
	"slices"

	"mp/run/checkpoint"
	"mp/run/metrics"
)

// This file relates figures to the weights that produced them.

// DescribeSelection names the metric and the images that selected the run's best weights. It returns "" if no
// validation is logged.
func (r *Run) DescribeSelection() (text string, usesValidation bool) {
	v, ok := r.FindValidation(checkpoint.WeightsBest)
	if len(r.Validations) == 0 {
		return "", false
	}
	if !ok || r.hasInheritedBest() { // another epoch shows the same rule
		v = r.Validations[len(r.Validations)-1]
	}

	return v.DescribeSelection(r.Spec)
}

// hasInheritedBest reports whether the run's best checkpoint is the one that it took over from a resumed parent.
func (r *Run) hasInheritedBest() bool {
	best, ok := r.Results.Checkpoint(checkpoint.WeightsBest)
	parent, _ := r.findAncestor(parentPath)
	return ok && parent.Relation == relationResume && len(r.Validations) > 0 && best.Meta.Epoch < r.Validations[0].Epoch
}

// FindValidation returns the logged validation of the best or last weights.
func (r *Run) FindValidation(weights string) (metrics.Validation, bool) {
	saved, hasCheckpoint := r.Results.Checkpoint(weights)
	for _, v := range slices.Backward(r.Validations) {
		isBestInLog := !hasCheckpoint && weights == checkpoint.WeightsBest && v.Best
		isOfCheckpoint := hasCheckpoint && v.Epoch == saved.Meta.Epoch
		if isBestInLog || isOfCheckpoint {
			return v, true
		}
	}
	if weights == checkpoint.WeightsBest && r.hasInheritedBest() { // only the parent has logged it
		return metrics.Validation{Epoch: saved.Meta.Epoch, Images: r.Validations[0].Images, Top1: saved.Meta.BestTop1}, true
	}
	return metrics.Validation{}, false
}

// DescribeForeignBest returns a note if the run's options did not train its best weights, and otherwise "".
func (r *Run) DescribeForeignBest() string {
	if r.hasInheritedBest() {
		return "no epoch beat the run that it continues, so its best weights are that run's; --weights last shows its own"
	}
	best, ok := r.Results.Checkpoint(checkpoint.WeightsBest)
	if !ok || best.Meta.Epoch > r.methodChange.epoch || r.methodChange.text == "" {
		return ""
	}
	return fmt.Sprintf("its best weights are of epoch %d, before its method changed (%s); --weights last shows those of the new method",
		best.Meta.Epoch, r.methodChange.text)
}

// methodChange is the last resume with another training method.
type methodChange struct {
	epoch int // completed before it
	text  string
}

func findMethodChange(phases []phase) (last methodChange) {
	for i := 1; i < len(phases); i++ {
		if changes := phases[i-1].Spec.MethodChanges(phases[i].Spec); len(changes) > 0 {
			last = methodChange{epoch: phases[i].fromEpoch, text: changes[0]}
		}
	}
	return last
}
