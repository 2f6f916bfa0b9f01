package adversarial

import (
	"math"
	"slices"
	"testing"

	"mp/attack/measure"
	"mp/run/result"
)

func TestWorstCaseCountsImagesThatResistEveryAttack(t *testing.T) {
	// All labels are 0. The last image is misclassified, and the attacks correct it.
	predict := func(attacked ...int) *outcome {
		clean := [][]int{{0}, {0}, {0}, {0}, {1}}
		return &outcome{labels: make([]int64, 5), Result: measure.Result{Clean: clean, Attacked: slices.Collect(slices.Chunk(attacked, 1))}}
	}
	rows := []Row{
		{AttackRow: result.AttackRow{Attack: "apgd-ce", Norm: "linf", Unit: unitPixel, Eps: .1, Images: 5}},
		{AttackRow: result.AttackRow{Attack: "cw", Norm: "l2", Unit: unitPixel, Eps: .1, Images: 5}},
		{AttackRow: result.AttackRow{Attack: "course", Norm: "linf", Unit: unitNormalized, Eps: .1, Images: 5}},
		{AttackRow: result.AttackRow{Attack: "pgd", Norm: "linf", Unit: unitPixel, Eps: .2, Images: 5}},
		{AttackRow: result.AttackRow{Attack: "apgd-t", Norm: "linf", Unit: unitPixel, Eps: .1, Images: 5}},
	}
	allFooled := predict(1, 1, 1, 1, 1)
	outcomes := []*outcome{predict(1, 0, 0, 0, 0), allFooled, allFooled, allFooled, predict(0, 2, 0, 0, 0)}
	got := combineAttacks(rows, outcomes)
	if len(got) != 1 || !slices.Equal(got[0].Attacks, []string{"apgd-ce", "apgd-t"}) {
		t.Fatalf("got %+v, want only apgd-ce with apgd-t", got)
	}
	if w := got[0]; w.Top1 != 40 || math.Abs(w.StandardError-21.909) > 1e-3 {
		t.Errorf("top-1 = %g ± %g, want 40 ± 21.909", w.Top1, w.StandardError)
	}

	for name, randomize := range map[string]func(*Row){
		"randomised": func(r *Row) { r.Diagnostics.Randomized = true },
		"smoothed":   func(r *Row) { r.Settings.Smoothing = &measure.Smoothing{} },
	} {
		rows := slices.Clone(rows)
		randomize(&rows[0])
		if got := combineAttacks(rows, outcomes); got != nil {
			t.Errorf("%s network: got %+v, want none", name, got)
		}
	}
}

func TestUnionCountsImagesThatResistEveryNorm(t *testing.T) {
	var rows []Row
	var outcomes []*outcome
	for i, norm := range []string{"linf", "linf", "l2", "l1"} {
		o := &outcome{labels: make([]int64, 5)}
		o.Clean = slices.Repeat([][]int{{0}}, 5)
		o.Attacked = slices.Clone(o.Clean)
		o.Attacked[i] = []int{1} // Each attack fools another image.
		outcomes = append(outcomes, o)
		rows = append(rows, Row{AttackRow: result.AttackRow{Norm: norm, Images: 5}})
	}

	union, _ := combineThreats(rows, outcomes)
	got := []float64{union.Top1}
	for _, w := range union.Threats {
		got = append(got, w.Top1)
	}
	if want := []float64{20, 60, 80, 80}; !slices.Equal(got, want) {
		t.Errorf("got %v for the union and its norms, want %v", got, want)
	}
}
