package measure

import (
	"slices"
	"testing"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/data/input"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

func TestTopClassesBreaksTiesLikeAttacks(t *testing.T) {
	logits := make([]float64, 200)
	logits[40], logits[70], logits[199], logits[100] = 1, 1, 2, -1
	got, want := topClasses(logits, 2), [][]int{{40, 70, 0, 1, 2}, {99, 1, 2, 3, 4}}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// N-FGSM exceeds eps by design, so its 8-bit images must not be clipped to the ball.
func TestQuantizeDoesNotClipNFGSM(t *testing.T) {
	for name, want := range map[string]float32{"nfgsm": 124. / 255, "pgd": 108. / 255} {
		o := Config{Attack: name, Options: attack.Options{Eps: 8. / 255}}
		if got := o.Quantize([]byte{100, 100, 100}, []float32{124. / 255}); got[0] != want {
			t.Errorf("%s: got %g, want %g", name, got[0], want)
		}
	}
}

// The setting is process-wide, so an attack must set it whatever ran before.
func TestOnlyPrecisionTF32AllowsTF32(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		options := ModelOptions(job.TF32)
		options.Classes = 2
		m, err := model.New(s, job.ModelSimpleNet, options)
		if err != nil {
			return err
		}
		defer m.Free()
		o := Config{Attack: "fgsm", Options: attack.Options{Eps: .01, Steps: 1}, Inputs: []input.Spec{input.Default(32)}}
		b := Batch{IDs: []int32{0}, Labels: []int64{0}, Pixels: make([]byte, 32*32*3)}
		for _, precision := range []string{job.TF32, job.FP32} {
			want, passes := precision == job.TF32, 0
			n := Networks{Models: []*model.Model{m}, Precision: precision, BeforeForward: func() {
				if s.TF32(want) == want {
					passes++
				}
			}}
			if _, err := n.Attack(t.Context(), s, o, b, ImageSelection{}); err != nil || passes != 3 {
				t.Errorf("%s: %d of 3 passes had the right setting; error %v", precision, passes, err)
			}
		}
		return nil
	})
}
