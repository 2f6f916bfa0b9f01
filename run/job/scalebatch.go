package job

import (
	"fmt"
	"math"
	"strconv"

	"mp/internal/sharding"
)

// This file has the rule for training with larger batches. --scale-batch applies it to the recipe's defaults, and never
// to a value that is set. A stored job sets all of them, so resolving it again scales nothing twice.

const (
	// MaxSafeBatchScale is the value of --scale-batch above which the user is warned.
	MaxSafeBatchScale = 4
	// MinScaledUpdates is the length of a run with --scale-batch below which the user is warned; see docs/benchmarks.md.
	MinScaledUpdates = 1000
	// largeBatchWarmup is the warmup of Goyal et al. (2017), in epochs.
	largeBatchWarmup = 5
)

// BatchScale returns the factor of --scale-batch, which is 1 without the option.
func (s Spec) BatchScale() float64 { return max(s.ScaleBatch, 1) }

// withScaledBatch returns s with a batch that is k times as large, and with the options that follow from it.
func (s Spec) withScaledBatch(k float64) Spec {
	if k <= 1 {
		return s
	}
	s.BatchSize = scaleBatchSize(s.BatchSize, k)
	s.LR = s.scaleLR(k)
	if s.Optimizer != SGD { // keeps the decay per epoch, which is proportional to lr × weight decay / k
		s.WeightDecay = roundScaled(s.WeightDecay * math.Sqrt(k))
	}
	s.EMA = roundScaled(math.Pow(s.EMA, k)) // averages over as many images
	s.Warmup = max(s.Warmup, min(largeBatchWarmup, float64(s.Epochs)/10))
	return s
}

func scaleBatchSize(size int, k float64) int { return int(math.Round(float64(size) * k)) }

// scaleLR returns the learning rate for k times the batch size. It grows linearly for SGD (Goyal et al., 2017), and
// otherwise with the square root (Malladi et al., 2022).
func (s Spec) scaleLR(k float64) float64 {
	if s.Optimizer != SGD {
		k = math.Sqrt(k)
	}
	return roundScaled(s.LR * k)
}

// roundScaled rounds to six significant digits, so that a value is readable, and the same on every processor.
func roundScaled(v float64) float64 {
	rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.6g", v), 64)
	return rounded
}

// SuggestBatch returns the flags for a batch whose shards fill a GPU. Unlike --scale-batch, they also override
// the values of job files and of resumed runs.
func (s Spec) SuggestBatch(shards int) string {
	batch := sharding.MinGPUImages * shards
	scaled := s.withScaledBatch(float64(batch) / float64(s.BatchSize))

	flags := fmt.Sprintf("--batch-size %d --lr %.3g", scaled.BatchSize, scaled.LR)
	if scaled.Warmup != s.Warmup {
		flags += fmt.Sprintf(" --warmup %g", scaled.Warmup)
	}
	if scaled.WeightDecay != s.WeightDecay {
		flags += fmt.Sprintf(" --weight-decay %.3g", scaled.WeightDecay)
	}
	if scaled.EMA != s.EMA {
		flags += fmt.Sprintf(" --ema %g", scaled.EMA)
	}
	if s.Recipe == RecipeFast { // --lr would otherwise select the recipe best
		return "--recipe fast " + flags
	}
	return flags
}

func checkBatchScale(value string) error {
	const limit = 1024
	k, _ := strconv.ParseFloat(value, 64) // Option.Value formatted a number
	if inRange := k >= 1 && k <= limit; k != 0 && !inRange {
		return fmt.Errorf("%s: must be 1 to %d", value, limit)
	}
	return nil
}

// checkScaledBatch reports a job to which the rule does not apply.
func (s Spec) checkScaledBatch(report func(string, ...any)) {
	if obstacle := s.FindScalingObstacle(); s.BatchScale() > 1 && obstacle != "" {
		report("--scale-batch cannot be used %s: set --batch-size and --lr instead", obstacle)
	}
}

// FindScalingObstacle completes "--scale-batch cannot be used" with the reason, or returns "" if it can.
func (s Spec) FindScalingObstacle() string {
	switch {
	case s.hasMethod():
		return "with --training-method, whose loss and state may depend on the batch size"
	case s.Adversarial == AdversarialFree:
		return "with --adversarial free, whose attack advances only with the updates"
	}
	return ""
}
