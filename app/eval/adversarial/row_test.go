package adversarial

import (
	"math"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/run/result"
)

// The caption of an 8-bit image shows the prediction for that image, not for the unquantised one.
func TestCaptionShowsPredictionForQuantizedImage(t *testing.T) {
	ev := &evaluation{session: &eval.Session{Images: []eval.Image{{Name: "0.jpg", Label: 2}}}}
	o := &outcome{
		labels: []int64{2}, clean: make([]byte, 3*8*8),
		Result: measure.Result{
			Kept: []int{0}, Images: make([]float32, 3*8*8), Clean: [][]int{{2}}, Attacked: [][]int{{1}}, Quantized: []int{2},
		},
	}
	ev.plans = []plan{{}}
	ev.outcomes = []*outcome{o}
	sheet := drawContactSheet(Row{AttackRow: result.AttackRow{Attack: "deepfool", Images: 1, Rounded: new(100.)}}, ev.listExamples(0))
	if shown := sheet.Tiles[1]; shown.Title != "predicted class 2" || !strings.Contains(sheet.Subtitle, "100.0 % after rounding to 8 bits") {
		t.Errorf("caption = %q, subtitle = %q; want class 2 and the accuracy after rounding", shown.Title, sheet.Subtitle)
	}
}

// Success of a targeted attack is the fraction of images of other classes that reach their target.
func TestTargetedSuccessRate(t *testing.T) {
	o := &outcome{labels: []int64{0, 1, 2, 2}, Result: measure.Result{
		Targets: []int64{1, 1, 1, 0}, Clean: [][]int{{0}, {1}, {2}, {2}}, Attacked: [][]int{{1}, {1}, {1}, {3}},
		Linf: make([]float64, 4), L2: make([]float64, 4), L1: make([]float64, 4),
	}}
	row := o.summary(plan{name: "pgd", options: attack.Options{Goal: attack.Targeted}})
	// the second image already has its target class; the last ends in another class
	if want := 200. / 3; math.Abs(row.Success-want) > 1e-9 {
		t.Errorf("success = %g %%, want %g", row.Success, want)
	}
}

func TestMedianEps(t *testing.T) {
	for _, c := range []struct {
		smallest []float64
		want     float64 // 0: none
	}{
		{[]float64{0, .1, .3, 0, .2}, .2},
		{[]float64{.1, measure.NotFooled, measure.NotFooled}, 0},
		{[]float64{.1, .1, measure.NotFooled}, .1},
		{nil, 0},
	} {
		got := medianEps(c.smallest)
		if (got == nil) != (c.want == 0) || got != nil && *got != c.want {
			t.Errorf("%v: got %v, want %g", c.smallest, got, c.want)
		}
	}
}
