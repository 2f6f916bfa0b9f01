package launch

import (
	"context"
	"fmt"

	"mp/attack/method"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/run/job"
)

// This file records the facts from which job.Spec.ExplainLastIsBest decides what selects the best checkpoint.

// asksForSelection reports whether a job needs images that may select its best checkpoint.
func asksForSelection(s job.Spec) bool { return s.EarlyStop > 0 || s.BestMetric != "" }

// needsValidationImages reports whether such a job lacks the images of --adv-watch-images, which would select instead.
func needsValidationImages(s job.Spec) bool { return asksForSelection(s) && s.AdvWatchImages == 0 }

// recordValRole sets Spec.ValRole, unless the job continues or repeats one that lacks it. root is nil if there are no image files.
func (b *builder) recordValRole(root *layout.Root) {
	s := &b.Spec
	earlier, isRepeated := b.findEarlierJob()
	fraction, _ := reading.Options{ValSplit: s.ValSplit}.ValFraction() // the job is valid
	keepsRole := root == nil || earlier.ValRole == ""
	switch {
	case isRepeated && !b.hasOtherDataset && keepsRole:
		s.ValRole = earlier.ValRole
	case root != nil && root.ValidatesOnTest(), root == nil && b.Data.Val != nil && b.Data.Val.HasTestNames():
		s.ValRole = job.ValTest
	case root != nil && !root.HasValidation() && fraction == 0:
		s.ValRole = job.ValTrained
	default:
		s.ValRole = job.ValHeldOut
	}
}

// describeObjective returns the job.Spec.Objective of a training method.
func describeObjective(s job.Spec, m *method.Method) string {
	switch {
	case s.IsUnsupervised(): // Validation measures the method's own loss.
	case !m.TrainsHead():
		return job.ObjectiveFeatures
	case m.CountGradients() > 0:
		return job.ObjectiveRobust
	}
	return ""
}

// checkSelection is the stage of Prepare that rejects options for a selection that the job cannot make.
func (b *builder) checkSelection(context.Context) error {
	if reason := b.Spec.ExplainLastIsBest(); reason != "" && asksForSelection(b.Spec) {
		return fmt.Errorf("%w: --early-stop and --best-metric need a metric that selects the best checkpoint, but %s: "+
			"hold out images with --val-split or --adv-watch-images in a new run, or remove them",
			job.ErrConfig, reason)
	}
	return nil
}
