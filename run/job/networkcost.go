package job

import (
	"fmt"
	"strings"

	"mp/allreduce"
)

// StepCost describes a worker's step on a network that is limited by its bandwidth. Both times are in seconds.
type StepCost struct {
	Compute float64
	Wire    float64 // for sending the gradient in 32 bits, without packing
	Shards  int     // of this worker
	NCCL    bool    // connects the machines, and so sends whole words
}

// EstimateStep returns the seconds of a step of the job.
func (s Spec) EstimateStep(c StepCost) float64 {
	exposed := c.Wire*s.EstimateTraffic(c) - c.Compute*s.estimateOverlap(c)
	return c.Compute + max(0, exposed)
}

// EstimateTraffic returns the bytes of a sum as a fraction of those in 32 bits without packing.
func (s Spec) EstimateTraffic(c StepCost) float64 {
	const n = allreduce.Block
	shards := max(1, s.Shards)
	format := allreduce.NewFormat(shards).Narrow(shards, s.SumNarrowing(n))
	if c.NCCL {
		return float64(format.NarrowEncoding.Partial().Bytes(n)) / float64(allreduce.Int32.Bytes(n))
	}

	// Packed sums of real gradients take about one bit more than a shard has at the mean scale.
	q := format.At(0)
	partialBits := float64(q.Bits) - float64(q.Step-1)/2 + 1
	resultBits := partialBits
	if s.SumBits == 8 || s.SumBits == 6 {
		resultBits = float64(s.SumBits)
	}
	return (partialBits + resultBits) / 64
}

// estimateOverlap returns the fraction of the computation during which the sum can run. A forward pass, the
// gradient of the images and that of the weights each count as one unit.
func (s Spec) estimateOverlap(c StepCost) float64 {
	attack := 0.0
	if s.hasSeparateAttack() {
		attack = 2 * float64(s.AdvSteps)
	}
	training := 3.0
	if s.hasRobustLossTerm() { // Gradients are final only in the second of its backward passes.
		training *= 2
	}
	if s.AdvAWP > 0 {
		training *= 2
	}

	overlap := 2 / float64(c.Shards)
	if s.AdvAhead {
		overlap += attack
	}
	return overlap / (attack + training)
}

// AdviseOnNetwork lists the options that would speed up a job whose steps wait for the network for the given seconds,
// each with its gain in images per second. It derives c.Wire from that wait.
func (s Spec) AdviseOnNetwork(c StepCost, wait float64) string {
	const minGain = 1.05
	c.Wire = (wait + c.Compute*s.estimateOverlap(c)) / s.EstimateTraffic(c)
	var gains []string
	suggest := func(flags string, step float64) {
		if gain := (c.Compute + wait) / step; gain >= minGain {
			gains = append(gains, fmt.Sprintf("%.1fx with %s", gain, flags))
		}
	}

	narrow := s
	for _, bits := range []int{16, 8, 6} {
		narrower := s
		narrower.SumBits = bits
		if minGain*narrower.EstimateStep(c) <= narrow.EstimateStep(c) {
			narrow = narrower
			suggest(fmt.Sprint("--sum-bits ", bits), narrow.EstimateStep(c))
		}
	}

	if !s.AdvAhead && s.FindAheadObstacle() == "" {
		ahead := s
		ahead.AdvAhead = true
		suggest("--adv-ahead", ahead.EstimateStep(c))
		both := narrow
		both.AdvAhead = true
		if minGain*both.EstimateStep(c) <= min(ahead.EstimateStep(c), narrow.EstimateStep(c)) {
			suggest(fmt.Sprint("--adv-ahead --sum-bits ", both.SumBits), both.EstimateStep(c))
		}
	}

	doubled := c
	doubled.Wire /= 2 // per image
	flag := "--scale-batch"
	if s.FindScalingObstacle() != "" {
		flag = "--batch-size"
	}
	suggest("twice the batch ("+flag+")", s.EstimateStep(doubled))
	return "estimated speed-up, if bandwidth is the limit: " + strings.Join(gains, ", ") + "; these change the weights: see mp help scaling"
}
