package job

import (
	"math"
	"strings"
	"testing"
)

// PGD-3 has nine units of work. Two overlap the sum, or eight if it is attacked ahead.
// With 64 shards, packed sums take 48, 17 and 16.5 of 64 bits.
func TestStepEstimate(t *testing.T) {
	for name, c := range map[string]struct {
		bits  int
		ahead bool
		cost  StepCost
		want  float64
	}{
		"plain":        {0, false, StepCost{Compute: 9, Wire: 40, Shards: 1}, 37},
		"two shards":   {0, false, StepCost{Compute: 9, Wire: 40, Shards: 2}, 38},
		"16 bits":      {16, false, StepCost{Compute: 9, Wire: 40, Shards: 1}, 17.6},
		"both":         {8, true, StepCost{Compute: 9, Wire: 40, Shards: 1}, 11.3},
		"NCCL":         {8, true, StepCost{Compute: 9, Wire: 40, Shards: 1, NCCL: true}, 21},
		"fully hidden": {0, true, StepCost{Compute: 9, Wire: 5, Shards: 1}, 9},
	} {
		s := Spec{Adversarial: AdversarialPGD, AdvSteps: 3, SumBits: c.bits, AdvAhead: c.ahead, Shards: 64}
		if got := s.EstimateStep(c.cost); math.Abs(got-c.want) > 0.05 {
			t.Errorf("%s: got %g s, want %g", name, got, c.want)
		}
	}
}

func TestNetworkAdviceNamesOnlyUsableOptions(t *testing.T) {
	for want, s := range map[string]Spec{
		"1.8x with --sum-bits 16, 2.2x with --sum-bits 8, 2.4x with --sum-bits 6, 1.1x with --adv-ahead, 3.5x with --adv-ahead --sum-bits 6, " +
			"1.7x with twice the batch (--scale-batch)": {Adversarial: AdversarialPGD, AdvSteps: 3},
		"2.0x with twice the batch (--scale-batch)":                                                 {Adversarial: AdversarialPGD, AdvSteps: 3, AdvAhead: true, SumBits: 6},
		"2.4x with --sum-bits 16, 3.1x with --sum-bits 6, 1.9x with twice the batch (--batch-size)": {Adversarial: AdversarialFree, AdvSteps: 4, Shards: 128},
	} {
		if got := s.AdviseOnNetwork(StepCost{Compute: 9, Shards: 1}, 38); !strings.Contains(got, ": "+want+";") {
			t.Errorf("got %q, want the list %q", got, want)
		}
	}
}
