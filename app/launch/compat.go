package launch

import (
	"mp/data/pack"
	"mp/internal/glob"
	"mp/run/job"
)

// keepsReleasedRecipe reports whether job files may have been run from this parent by a release up to b4f0a12, whose
// runs lack TiesByLoss. They keep the recipe `best`, so that a grid still finds its runs.
func (r resolver) keepsReleasedRecipe(parent job.Spec) bool {
	return len(r.jobFiles) > 0 && !parent.TiesByLoss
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
