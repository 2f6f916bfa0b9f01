package launch

import (
	"path/filepath"

	"mp/data/input"
	"mp/data/pack"
	"mp/run/job"
)

// leavesOrientationOpen reports whether the dataset decides --orientation. A job that continues or repeats another keeps it.
func (b *builder) leavesOrientationOpen() bool {
	hasEarlierJob := b.previous != nil || b.repeatedFile != "" || b.isRepacking
	return b.Spec.Orientation == "" && !hasEarlierJob
}

// adoptOrientation records the dataset's default orientation in the job. A grid that has started on the dataset with
// exif keeps that, so that its runs are recognized and stay comparable.
func (b *builder) adoptOrientation(found *pack.Packs) error {
	if !b.leavesOrientationOpen() || !found.Conversion.IgnoresExif() {
		return nil
	}

	if b.Request.ListGridJobs != nil {
		jobs, err := b.Request.ListGridJobs()
		if err != nil {
			return err
		}
		if haveDefaultedToExif(jobs, b.Spec.Data) {
			found.Conversion.Orientation = input.Exif
			return nil
		}
	}
	b.Spec.Orientation = input.Stored
	return nil
}

// haveDefaultedToExif reports whether exif was the default of the jobs on a dataset, which may have been moved since.
func haveDefaultedToExif(jobs []job.Spec, dataset string) bool {
	defaults := map[string]bool{}
	for _, s := range jobs {
		if filepath.Base(s.Data) == filepath.Base(dataset) && !s.IsExplicit("orientation") {
			defaults[s.Conversion().EffectiveOrientation()] = true
		}
	}
	return defaults[input.Exif] && !defaults[input.Stored]
}
