package result

import (
	"fmt"
	"math"
	"slices"

	"mp/internal/lists"
)

// WorstCase is the accuracy of one network under several attacks with the same threat model.
// As in AutoAttack, an image counts only if it is classified correctly before and after each attack.
type WorstCase struct {
	Attacks       []string `json:"attacks"`
	Norm          string   `json:"norm"`
	Unit          string   `json:"unit"`
	Eps           float64  `json:"eps"`
	Images        int      `json:"images"`
	Top1          float64  `json:"top1"`                 // per cent
	StandardError float64  `json:"standard_error"`       // of Top1, binomial
	Checkpoint    string   `json:"checkpoint,omitempty"` // if there are several
	Resolution
}

// Union is the accuracy of one network under several threat models, as in Maini et al. (2020).
// An image counts only if it counts in each of them.
type Union struct {
	Threats       []WorstCase `json:"threats"`
	Images        int         `json:"images"`
	Clean1        float64     `json:"clean_top1"`           // per cent
	Top1          float64     `json:"top1"`                 // per cent
	StandardError float64     `json:"standard_error"`       // of Top1, binomial
	Checkpoint    string      `json:"checkpoint,omitempty"` // if there are several
}

// StandardError returns the binomial standard error of an accuracy, in percentage points.
func StandardError(top1 float64, images int) float64 {
	p := top1 / 100
	return 100 * math.Sqrt(p*(1-p)/float64(max(images, 1)))
}

// ComputeRobust returns the percentage of the images that are correct before and after each of the attacks, which must
// have outcomes for the same images and weights. For random predictions it counts only those after the attack, because
// each pass samples its own noise, and the union of their errors would understate the accuracy.
func ComputeRobust(attacks ...Attack) float64 {
	var sets []ImageSet
	for _, a := range attacks {
		sets = append(sets, a.CorrectAfter)
		if !a.IsRandom {
			sets = append(sets, a.CorrectBefore)
		}
	}
	return PercentInAll(attacks[0].Images, sets...)
}

// Includes reports whether r has the network and the threat model of w.
func (w WorstCase) Includes(r AttackRow) bool {
	sameThreatModel := r.Norm == w.Norm && r.Unit == w.Unit && r.Eps == w.Eps
	return sameThreatModel && r.Checkpoint == w.Checkpoint && !r.ExceedsEps()
}

// CombineThreats returns the worst case in each threat model of one command's attacks on a network, and over all of
// them. It reports false for random predictions, which cannot be combined.
func CombineThreats(attacks []Attack, resolution Resolution) (Union, bool) {
	if slices.ContainsFunc(attacks, func(a Attack) bool { return a.IsRandom }) {
		return Union{}, false
	}
	union := Union{Images: attacks[0].Images, Clean1: attacks[0].Clean1, Checkpoint: attacks[0].Checkpoint}
	attacks = slices.DeleteFunc(slices.Clone(attacks), Attack.ExceedsEps)
	if len(attacks) == 0 {
		return union, true
	}

	for _, same := range lists.GroupBy(attacks, func(a Attack) string { return fmt.Sprint(a.Norm, a.Unit, a.Eps) }) {
		top1 := ComputeRobust(same...)
		union.Threats = append(union.Threats, WorstCase{
			Attacks: lists.Map(same, func(a Attack) string { return a.Attack }),
			Norm:    same[0].Norm, Unit: same[0].Unit, Eps: same[0].Eps, Resolution: resolution,
			Images: union.Images, Top1: top1, StandardError: StandardError(top1, union.Images), Checkpoint: union.Checkpoint,
		})
	}
	union.Top1 = ComputeRobust(attacks...)
	union.StandardError = StandardError(union.Top1, union.Images)
	return union, true
}
