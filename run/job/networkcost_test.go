package job

import (
	"math"
	"strings"
	"testing"
)

// PGD-3 has nine units of work. Two overlap the sum, or eight if it is attacked ahead.
func TestStepEstimate(t *testing.T) {
	for name, c := range map[string]struct {
		bits  int
		ahead bool
		cost  StepCost
		want  float64
	}{
		"plain":        {0, false, StepCost{Compute: 9, Wire: 40, Shards: 1}, 47},
		"two shards":   {0, false, StepCost{Compute: 9, Wire: 40, Shards: 2}, 48},
		"16 bits":      {16, false, StepCost{Compute: 9, Wire: 40, Shards: 1}, 27},
		"both":         {8, true, StepCost{Compute: 9, Wire: 40, Shards: 1}, 16},
		"NCCL":         {8, true, StepCost{Compute: 9, Wire: 40, Shards: 1, NCCL: true}, 21},
		"fully hidden": {0, true, StepCost{Compute: 9, Wire: 5, Shards: 1}, 9},
	} {
		s := Spec{Adversarial: AdversarialPGD, AdvSteps: 3, SumBits: c.bits, AdvAhead: c.ahead}
		if got := s.EstimateStep(c.cost); math.Abs(got-c.want) > 0.05 {
			t.Errorf("%s: got %g s, want %g", name, got, c.want)
		}
	}
}

func TestNetworkAdviceNamesOnlyUsableOptions(t *testing.T) {
	for want, s := range map[string]Spec{
		"1.7x with --sum-bits 16, 2.1x with --sum-bits 8, 1.1x with --adv-ahead, 2.9x with --adv-ahead --sum-bits 8, " +
			"1.7x with twice the batch (--scale-batch)": {Adversarial: AdversarialPGD, AdvSteps: 3},
		"2.0x with twice the batch (--scale-batch)": {Adversarial: AdversarialPGD, AdvSteps: 3, AdvAhead: true, SumBits: 8},
		"1.9x with twice the batch (--batch-size)":  {Adversarial: AdversarialFree, AdvSteps: 4, Shards: 128},
	} {
		if got := s.AdviseOnNetwork(StepCost{Compute: 9, Shards: 1}, 38); !strings.Contains(got, ": "+want+";") {
			t.Errorf("got %q, want the list %q", got, want)
		}
	}
}
