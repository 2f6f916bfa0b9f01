package launch

import (
	"fmt"

	"mp/run/job"
)

// noteEnlargedEps reports the resolution of a job's attacks and noise, if its images are enlarged.
func (b *builder) noteEnlargedEps() {
	s := b.Spec
	perturbs := s.IsAdversarial() || s.TrainingMethod != "" || s.Noise > 0
	if !perturbs || !b.hasDataset() {
		return
	}
	sizes, err := job.ParseSizes(s.ImageSize)
	if original := b.trainImages().DatasetInfo().ImageSize; err == nil && original > 0 && original < sizes.Max() {
		b.addNote(fmt.Sprintf("note: eps and noise apply at %d px, after enlarging the images from %d px; "+
			"`mp attack` measures the robustness of the originals", sizes.Max(), original))
	}
}
