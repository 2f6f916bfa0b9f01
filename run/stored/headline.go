package stored

import (
	"cmp"
	"slices"

	"mp/internal/lists"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/result"
)

// RankWorstCases returns all worst cases of the run, starting with its headline, which stands for the run in every view.
// docs/monitoring.md has the rules. No attack can raise the headline unless it is as strong as those behind it.
func (r *Run) RankWorstCases() (all []WorstCase, notes []string) {
	all, notes = r.Results.ListWorstCases(Filter{})
	if len(all) == 0 {
		return nil, notes
	}
	slices.SortStableFunc(all, compareEvidence)

	// Each threat model is represented by its best evidence.
	isComparable := func(w WorstCase) bool { return slices.Equal(w.rankValidity(), all[0].rankValidity()) }
	threats := lists.GroupBy(all, func(w WorstCase) string { return w.Conditions[ThreatKey] })
	candidates := lists.Map(threats, func(same []WorstCase) WorstCase { return same[0] })
	candidates = slices.DeleteFunc(candidates, func(w WorstCase) bool { return !isComparable(w) })

	trained := slices.DeleteFunc(slices.Clone(candidates), func(w WorstCase) bool {
		return !w.hasThreatOf(r.Spec) || slices.Compare(w.measureStrength(), all[0].measureStrength()) < 0
	})
	if len(trained) > 0 {
		candidates = trained
	}
	headline := slices.MinFunc(candidates, func(a, b WorstCase) int {
		return cmp.Or(cmp.Compare(a.Robust, b.Robust), cmp.Compare(len(b.Threats), len(a.Threats)))
	})
	others := slices.DeleteFunc(all, func(w WorstCase) bool { return w.Key() == headline.Key() })
	return append([]WorstCase{headline}, others...), notes
}

// compareEvidence puts first the worst case that says most about its threat model.
func compareEvidence(a, b WorstCase) int {
	weights := []string{checkpoint.WeightsLast, checkpoint.WeightsBest}
	return cmp.Or(
		slices.Compare(b.rankValidity(), a.rankValidity()),
		slices.Compare(b.measureStrength(), a.measureStrength()),
		cmp.Compare(slices.Index(weights, b.Conditions[WeightsKey]), slices.Index(weights, a.Conditions[WeightsKey])),
		cmp.Compare(b.Attacks[0].Images, a.Attacks[0].Images),
		cmp.Compare(a.Robust, b.Robust),
		CompareWords(a.Key(), b.Key()))
}

// rankValidity is highest if an attack counts, and then for a split without training images.
func (w WorstCase) rankValidity() []int {
	return []int{min(w.measureStrength()[0], 1), -slices.Index([]string{"all", "train"}, w.Attacks[0].Settings.Get("split"))}
}

// measureStrength returns that of the strongest attack, or for a union that of the most weakly attacked threat model.
func (w WorstCase) measureStrength() []int {
	if w.IsUnion() {
		return slices.MinFunc(lists.Map(w.Threats, WorstCase.measureStrength), slices.Compare)
	}
	return slices.MaxFunc(lists.Map(w.Attacks, Attack.measureStrength), slices.Compare)
}

const (
	singleStepRank = 1
	minSteps       = 10 // of an iterative attack that outranks a single step
)

// measureStrength returns the rank of the attack, which is 0 if it does not count, and its steps.
func (a Attack) measureStrength() []int {
	if !a.IsUntargetedAndDirect() || a.ExceedsEps() {
		return []int{0, 0}
	}
	steps := a.Steps * max(a.Settings.Int("restarts"), 1) * max(a.Settings.Int("eot"), 1)
	kinds := lists.Map(a.Warnings, result.AttackWarningKind)
	switch {
	case slices.Contains(kinds, "eps out of reach"):
		return []int{singleStepRank, 0}
	case slices.Contains(kinds, "weak attack"), a.Steps > 0 && a.Steps < minSteps:
		return []int{singleStepRank, steps}
	}
	return []int{a.rankAlgorithm(), steps}
}

func (a Attack) rankAlgorithm() int {
	weakestFirst := [][]string{
		{result.CourseAttack, "fgsm", "rfgsm", "fgsm-rs"},
		{"square", "deepfool"},
		nil, // all others, such as pgd and the user's functions
		{"apgd-ce", "apgd-dlr", "apgd-t", "fab-t"},
		{"fast"},
		{"autoattack"},
	}
	rank := slices.IndexFunc(weakestFirst, func(names []string) bool { return slices.Contains(names, a.Algorithm()) })
	if rank < 0 {
		rank = slices.IndexFunc(weakestFirst, func(names []string) bool { return names == nil })
	}
	return rank + singleStepRank
}

// hasThreatOf reports whether the worst case includes the norm and eps with which a job trains.
func (w WorstCase) hasThreatOf(spec job.Spec) bool {
	eps, err := job.ParseDistance(spec.AdvEps)
	if err != nil || !spec.IsAdversarial() {
		return false
	}
	ball := describeBall(cmp.Or(spec.AdvNorm, job.AdvLinf), eps)
	return slices.ContainsFunc(w.Attacks, func(a Attack) bool { return a.ball == ball && a.Unit == "pixel" })
}
