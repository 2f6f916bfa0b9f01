package job

import (
	"fmt"
	"slices"

	"mp/allreduce"
	"mp/internal/sharding"
)

// This file has the rules of the options that reduce or hide the time of the all-reduce.

// SumEncoding returns the form in which workers send gradients.
func (s Spec) SumEncoding() allreduce.Encoding {
	switch s.SumBits {
	case 16:
		return allreduce.Int16
	case 8:
		return allreduce.Int8
	}
	return allreduce.Int32
}

// MaxShards returns the largest number of shards that the job's --sum-bits allows.
func (s Spec) MaxShards() int { return sharding.Limit(s.SumBits) }

// describeShardLimit explains why GPUs beyond MaxShards are idle.
func (s Spec) describeShardLimit() string {
	return fmt.Sprintf("--sum-bits %d allows at most %d shards; --sum-bits 32 can use more GPUs", s.SumBits, s.MaxShards())
}

func checkSumBits(value string) error {
	if !slices.Contains([]string{"0", "32", "16", "8"}, value) {
		return fmt.Errorf("%s: must be 32, 16 or 8", value)
	}
	return nil
}

// checkCommunication reports a job that --sum-bits or --adv-ahead cannot serve.
func (s Spec) checkCommunication(report func(string, ...any)) {
	shards := s.RecordedShardChanges().Most(s.Shards)
	if s.SumEncoding() != allreduce.Int32 && shards > allreduce.MaxNarrowShards {
		report("--sum-bits %d leaves too few bits for each of %d shards: use at most --shards %d, or --sum-bits 32",
			s.SumBits, shards, allreduce.MaxNarrowShards)
	}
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
