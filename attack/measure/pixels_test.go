package measure

import (
	"math"
	"slices"
	"testing"

	"mp/attack/attacktest"
	"mp/data/input"
	"mp/model/network/networktest"
	"mp/ops"
	"mp/ops/pixel"
	"mp/run/job"
)

// Net converts images of another size and channel count as preprocessing would.
func TestNetConvertsToItsOwnInput(t *testing.T) {
	const from, to = 48, 32
	large := make([]byte, 3*from*from)
	for i := range large {
		large[i] = byte(i / 3 * 7919 % 251)
	}
	small, err := pixel.Fit(pixel.Image{Pix: large, W: from, H: from}, to)
	if err != nil {
		t.Fatal(err)
	}
	w := networktest.Untrained(t, 4, 3)
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m, err := w.Build(s, ModelOptions(job.FP32))
		if err != nil {
			return err
		}
		defer m.Free()
		logits := func(rgb []byte, size, channels int) []float64 {
			x := Batch{Pixels: rgb}.Tensor(s, input.Spec{Size: size, Channels: channels}, ops.Float32)
			return ops.Values[float64](s, Net(m, input.Default(to), channels, job.FP32).Logits(s, x))
		}
		want := logits(small.Pix, to, 3)
		tolerance := .02 * (slices.Max(want) - slices.Min(want)) // Fit rounds to 8 bits
		near := func(a, b float64) bool { return math.Abs(a-b) < tolerance }
		if got := logits(large, from, 1); !slices.EqualFunc(got, want, near) {
			t.Errorf("logits of the large grey image = %v, want %v", got, want)
		}
		if cropped := logits(large[:3*to*to], to, 3); slices.EqualFunc(cropped, want, near) {
			t.Errorf("another image has the same logits, %v: the test cannot fail", cropped)
		}
		return s.Err()
	})
}
