package augment_test

import (
	"slices"
	"testing"

	"mp/data/augment"
	"mp/run/job"
)

// The choices of the job options must match the names that this package accepts.
func TestJobOptionChoicesAreSupported(t *testing.T) {
	for _, o := range job.Options() {
		switch o.Name {
		case "augment":
			if got := augment.RecipeNames(); !slices.Equal(got, o.Choices) {
				t.Errorf("augmentations: job has %q, data has %q", o.Choices, got)
			}
		case "interpolation":
			for _, w := range o.Choices {
				if _, err := augment.NewValRecipe(144, w); err != nil {
					t.Errorf("interpolation %s: %v", w, err)
				}
			}
		}
	}
}
