package launch

import (
	"context"

	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/glob"
	"mp/run/job"
)

// resolveLegacy resolves the job as the versions did that never defaulted to the recipe `fast`, or to that of --init.
// It returns current if that makes no difference, or if they would have rejected the job.
func (r resolver) resolveLegacy(ctx context.Context, current job.Spec) job.Spec {
	defaultedToFast := current.Recipe == job.RecipeFast && r.mayDefaultToFast() && r.flags.Values.Recipe == ""
	mayFollowInit := current.Recipe == job.RecipeFinetune && current.Pretrained == "" && r.flags.Values.Recipe == ""
	if !defaultedToFast && !mayFollowInit {
		return current
	}
	r.forbidFastRecipe = true
	r.ignoreInitRecipe = true
	legacy, err := r.resolve(ctx)
	if err != nil {
		return current
	}
	return legacy
}

// keepsReleasedRecipe reports whether job files may have been run from this parent by a release up to b4f0a12, whose
// runs lack TiesByLoss. They keep the recipe `best`, so that a grid still finds its runs.
func (r resolver) keepsReleasedRecipe(parent job.Spec) bool {
	return len(r.jobFiles) > 0 && !parent.TiesByLoss
}

// keepsLegacySum reports whether the job resumes or repeats a run that CoarseSum would change.
func (b *builder) keepsLegacySum() bool {
	if b.previous != nil {
		return b.previous.spec.HasLegacySum()
	}
	return b.hasLegacySumFile
}

// openConcatenated returns the pack that an earlier release made of a resumed run's sources, or nil.
func openConcatenated(folder string, usedBefore func(*pack.Pack) bool) *pack.Pack {
	if usedBefore == nil {
		return nil
	}
	paths, _ := glob.In(folder, "joined-*.pack")
	for _, path := range paths {
		if p, err := pack.Open(path); err == nil && usedBefore(p) {
			return p
		} else if err == nil {
			p.Close()
		}
	}
	return nil
}

// warnOfKeptReading warns if a flag has no effect because it had none in the earlier run. root may be nil.
func (b *builder) warnOfKeptReading(root *layout.Root) {
	if root == nil || b.isRepacking {
		return
	}
	const advice = "; it keeps its split, so start a new run from flags to change that"
	if root.WithheldRevisions()&reading.ReservedTest != 0 && hasOwnValSplit(b.Spec) {
		b.host.warn("--val-split has no effect, because the run has validated on the test split" + advice)
	}
	if root.WithheldRevisions()&reading.ResolvedColumns != 0 {
		b.host.warn("the run may have taken other labels or images from its files than a new run would: " + root.Layout() + advice)
	}
	if root.WithheldRevisions()&reading.PhotoVersions != 0 {
		b.host.warn("the run may validate on other versions of its training photos" + advice)
	}
	if root.WithheldRevisions()&reading.NamedTable != 0 {
		b.host.warn("the run may have taken its splits from other tables than --labels, --split-column and --val-data name: " + root.Layout() + advice)
	}
}
