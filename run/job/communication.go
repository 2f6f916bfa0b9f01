package job

import (
	"fmt"
	"slices"

	"mp/allreduce"
)

// This file has the rules of the options that reduce or hide the time of the all-reduce.

// HasNarrowSum reports whether the job sums its gradients in fewer than 32 bits.
func (s Spec) HasNarrowSum() bool { return s.SumBits != 0 && s.SumBits != 32 }

// SumNarrowing returns the narrow part of a sum that starts with so many gradients.
func (s Spec) SumNarrowing(gradients int) allreduce.Narrowing {
	if !s.HasNarrowSum() {
		return allreduce.Narrowing{}
	}
	return allreduce.Narrowing{Len: gradients, Bits: s.SumBits}
}

func checkSumBits(value string) error {
	if !slices.Contains([]string{"0", "32", "16", "8", "6"}, value) {
		return fmt.Errorf("%s: must be 32, 16, 8 or 6", value)
	}
	return nil
}

// checkCommunication reports a job that --adv-ahead cannot serve.
func (s Spec) checkCommunication(report func(string, ...any)) {
	attacks := s.IsAdversarial() || s.hasMethod() // otherwise checkAdversarial reports the option
	if obstacle := s.FindAheadObstacle(); s.AdvAhead && attacks && obstacle != "" {
		report("--adv-ahead cannot be used %s, or remove --adv-ahead", obstacle)
	}
}

// FindAheadObstacle completes "--adv-ahead cannot be used" with the reason and a remedy, or returns "" if it can.
func (s Spec) FindAheadObstacle() string {
	switch {
	case s.hasMethod():
		return "with --training-method, whose attack cannot be separated from its loss: use --adversarial"
	case !s.IsAdversarial():
		return "without an attack: add --adversarial pgd"
	case !s.hasSeparateAttack():
		return "with --adversarial free, which has no separate attack: use --adversarial pgd"
	case s.AdvSteps < 2:
		return "with a one-step attack, since older weights may cause catastrophic overfitting: use --adversarial pgd with --adv-steps 2 or more"
	case s.AdvBatchNorm == NormUpdate:
		return "with --adv-batch-norm update, whose attack changes the running statistics of its step: use --adv-batch-norm train"
	case s.Precision == FP16:
		return "with --precision fp16, whose attack needs the loss scale of its step: use --precision bf16 or fp32"
	}
	return ""
}
