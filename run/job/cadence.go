package job

// This file decides which epochs, counted from 1, end with a validation, sample images or a checkpoint.

func (s *Spec) validationInterval() int { return max(s.ValidateEvery, 1) }

// ValidatesAfter reports whether an epoch ends with a validation.
func (s *Spec) ValidatesAfter(epoch int) bool {
	return epoch%s.validationInterval() == 0 || epoch >= s.Epochs
}

// The number of a run's epochs with sample images falls with the image area, which keeps them to about 30 MB.
const (
	minSampleEpochs = 12
	maxSampleEpochs = 100
	sampleArea      = maxSampleEpochs * 48 * 48 // pixels of one image, summed over those epochs
)

// ShowsSamplesAfter reports whether --pictures applies to an epoch, with images of the given size in pixels. It does
// to the first and the last validation, and to evenly spaced ones in between.
func (s *Spec) ShowsSamplesAfter(epoch, size int) bool {
	count := min(max(sampleArea/max(size*size, 1), minSampleEpochs), maxSampleEpochs)
	every := s.validationInterval()
	stride := ((s.Epochs-1)/(count*every) + 1) * every
	return epoch == every || epoch%stride == 0 || epoch >= s.Epochs
}

// maxShortRunEpochs is the length up to which a run saves after every epoch.
const maxShortRunEpochs = 10

// MustSaveAfter reports whether an epoch ends with a checkpoint, whatever that costs.
func (s *Spec) MustSaveAfter(epoch int) bool {
	return s.KeepsCheckpointOf(epoch) || s.CheckpointEvery > 0 || s.Epochs <= maxShortRunEpochs
}

// KeepsCheckpointOf reports whether an epoch is among the last --keep-checkpoints.
func (s *Spec) KeepsCheckpointOf(epoch int) bool { return epoch > s.Epochs-s.KeepCheckpoints }
