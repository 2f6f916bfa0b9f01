package errand

import (
	"slices"
	"testing"

	"mp/attack/attacktest"
	"mp/ops"
)

func TestTopBreaksTiesAsAttacksDo(t *testing.T) {
	attacktest.Device(t, func(s *ops.Scope) error {
		logits := make([]float32, 100)
		logits[40], logits[70] = 1, 1
		if got, want := Top(s, s.To(ops.From(s, logits, 1, 100), ops.BFloat16)), []int{40, 70, 0, 1, 2}; s.Err() == nil && !slices.Equal(got[0], want) {
			t.Errorf("got %v, want %v", got[0], want)
		}
		return s.Err()
	})
}
