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
	union, _ := combineThreats(rows, outcomes)
	for _, w := range union.Threats {
		if len(w.Attacks) > 1 {
			all = append(all, WorstCase(w))
		}
	}
	return all
}

// combineThreats returns the worst case in each threat model of one network's rows, and over all of them.
// It reports false for random predictions.
func combineThreats(rows []Row, outcomes []*outcome) (result.Union, bool) {
	// Each attack samples its own noise, so the union of their errors would understate the accuracy.
	if slices.ContainsFunc(rows, Row.hasRandomPredictions) {
		return result.Union{}, false
	}

	var threats []result.WorstCase
	var correctInAll []result.ImageSet
	for i, first := range rows {
		w := WorstCase{Norm: first.Norm, Unit: first.Unit, Eps: first.Eps, Images: first.Images, Checkpoint: first.Checkpoint, Resolution: first.Settings.Resolution}
		if first.ExceedsEps() || slices.ContainsFunc(rows[:i], w.Includes) {
			continue
		}

		var correct []result.ImageSet
		for k, r := range rows {
			if w.Includes(r) {
				clean, attacked := outcomes[k].findCorrect()
				correct = append(correct, clean, attacked)
				w.Attacks = append(w.Attacks, r.Attack)
			}
		}
		w.Top1 = result.PercentInAll(w.Images, correct...)
		w.StandardError = result.StandardError(w.Top1, w.Images)

		threats = append(threats, result.WorstCase(w))
		correctInAll = append(correctInAll, correct...)
	}

	union := result.Union{Threats: threats, Images: rows[0].Images, Clean1: rows[0].Clean1, Checkpoint: rows[0].Checkpoint}
	union.Top1 = result.PercentInAll(union.Images, correctInAll...)
	union.StandardError = result.StandardError(union.Top1, union.Images)
	return union, true
}

func (r Row) hasRandomPredictions() bool {
	return r.Diagnostics.Randomized || r.Settings.Smoothing != nil
}

// findCorrect returns the images that are classified correctly before and after the attack.
func (o *outcome) findCorrect() (clean, attacked result.ImageSet) {
	clean = result.NewImageSet(len(o.labels), func(i int) bool { return o.Clean[i][0] == int(o.labels[i]) })
	attacked = result.NewImageSet(len(o.labels), func(i int) bool { return o.Attacked[i][0] == int(o.labels[i]) })
	return clean, attacked
}

// addUnion adds the union of a command with several norms to its result, or warns that there is none.
func (ev *evaluation) addUnion(r *Result) {
	union, ok := combineThreats(r.Rows, ev.outcomes)
	if !ok {
		ev.session.Warn("there is no union of the norms: the predictions are random, so their noise would count as errors")
		return
	}
	r.Unions = append(r.Unions, union)
}
