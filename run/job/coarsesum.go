package job

import "mp/allreduce"

// NeedsCoarseSum reports whether CoarseSum can have an effect. Other jobs omit it, so that earlier versions can resume them.
func (s Spec) NeedsCoarseSum() bool { return s.MayReshard() || s.hasManyShards() }

// HasLegacySum reports whether the job of an existing run would round differently with CoarseSum.
func (s Spec) HasLegacySum() bool { return !s.CoarseSum && s.hasManyShards() }

func (s Spec) hasManyShards() bool { return s.Shards > allreduce.MaxFineShards }

// KeepsLegacySum reports whether one of layers is the job of a run for which HasLegacySum is true.
func KeepsLegacySum(layers ...Layer) (bool, error) {
	for _, layer := range layers {
		s := Spec{CoarseSum: true} // Only a run's job resets the options that it lacks.
		if err := layer(&s); err != nil || s.HasLegacySum() {
			return err == nil, err
		}
	}
	return false, nil
}
