package train

import "mp/run/job"

// usesLegacyBest reports whether the job is from an earlier release, in which epochs of the eps
// warm-up could be the best, and its weights depend on which epoch is the best. Such a job keeps
// that rule, so that mp verify still reproduces it.
func (j *Job) usesLegacyBest() bool {
	bestAffectsWeights := j.Spec.AdvWatch == job.WatchRollback || j.Spec.EarlyStop > 0
	return j.Spec.Legacy().BestOfAnyEpsilon && bestAffectsWeights
}
