package adversarial

import (
	"slices"

	"mp/run/result"
)

// WorstCase combines several attacks per image.
type WorstCase result.WorstCase

// Includes reports whether r has the network and the threat model of w.
func (w WorstCase) Includes(r Row) bool {
	return !r.ExceedsEps() && r.Checkpoint == w.Checkpoint && r.Norm == w.Norm && r.Unit == w.Unit && r.Eps == w.Eps
}

// combineAttacks returns a WorstCase for each threat model that several rows share.
// outcomes[i] belongs to rows[i].
func combineAttacks(rows []Row, outcomes []*outcome) (all []WorstCase) {
	// Each attack samples its own noise, so the union of their errors would understate the accuracy.
	if slices.ContainsFunc(rows, Row.hasRandomPredictions) {
		return nil
	}
	for i, first := range rows {
		w := WorstCase{Norm: first.Norm, Unit: first.Unit, Eps: first.Eps, Images: first.Images, Checkpoint: first.Checkpoint, Resolution: first.Settings.Resolution}
		if first.ExceedsEps() || slices.ContainsFunc(rows[:i], w.Includes) {
			continue
		}
		var combined []*outcome
		for k, r := range rows {
			if w.Includes(r) {
				w.Attacks, combined = append(w.Attacks, r.Attack), append(combined, outcomes[k])
			}
		}
		if len(combined) > 1 {
			w.Top1 = 100 * float64(countRobustImages(combined)) / float64(w.Images)
			w.StandardError = result.StandardError(w.Top1, w.Images)
			all = append(all, w)
		}
	}
	return all
}

func (r Row) hasRandomPredictions() bool {
	return r.Diagnostics.Randomized || r.Settings.Smoothing != nil
}

func countRobustImages(outcomes []*outcome) (n int) {
	for i, label := range outcomes[0].labels {
		isWrong := func(o *outcome) bool { return o.Clean[i][0] != int(label) || o.Attacked[i][0] != int(label) }
		if !slices.ContainsFunc(outcomes, isWrong) {
			n++
		}
	}
	return n
}
