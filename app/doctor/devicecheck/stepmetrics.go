package devicecheck

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/ops"
)

// checkStepMetrics checks the parts of a step that run on the device without the host: batch
// metrics and the sum over shards. They must be bit-identical to the CPU's.
func (c *suite) checkStepMetrics(ctx context.Context) error {
	want, err := computeStepMetrics(ctx, c.Host)
	if err != nil {
		return fmt.Errorf("report on the CPU: %w", err)
	}
	// runCheck adds a result; 1 means a mismatch. "bits" marks a bit-exact comparison, and the
	// "report of a step" is the device buffer that receives the step's metrics.
	return c.runCheck(ctx, "sums over shards, bits", "report of a step", 0, func() (float64, error) {
		got, err := computeStepMetrics(ctx, c.Device)
		if err == nil && !slices.Equal(got, want) {
			return 1, nil
		}
		return 0, err
	})
}

// computeStepMetrics returns the concatenation of a step's metrics, their limbs for the all-reduce,
// and sums of shards in each kind of narrow format.
func computeStepMetrics(ctx context.Context, d *ops.Device) (out []float64, err error) {
	const images, classes, limbs, elements = 300, 100, 32, 9*ops.FixedBlock + 5
	if !d.SupportsAsyncStep() {
		return nil, fmt.Errorf("%s has no kernels for this: mp's CUDA library is missing", d)
	}
	err = d.Do(ctx, func(s *ops.Scope) error {
		labels := make([]int64, images)
		for i := range labels {
			labels[i] = int64(i * 31 % classes)
		}

		report := s.Zeros(ops.Float64, 1+ops.MetricsSize)
		limbBuffer := s.Zeros(ops.Float32, limbs)
		sum := s.Zeros(ops.Float32, elements)
		loss := s.Abs(seededTensor(s, "loss", ops.Float32, 1))
		logits := seededTensor(s, "logits", ops.Float32, images, classes)
		// Write the batch's metrics to report and, split into limbs, to limbBuffer.
		s.WriteMetrics(logits, ops.From(s, labels, images), loss, ops.From(s, []int64{1<<40 + 3}, 1), report, 1, limbBuffer)

		var sums []float64
		for _, narrowing := range []allreduce.Narrowing{{Bits: 8}, {Bits: 6}} {
			narrowing.Len = 2 * ops.FixedBlock
			sumFourShards(s, sum, allreduce.NewFormat(8).Narrow(8, narrowing), report)
			sums = append(sums, ops.Values[float64](s, sum)...)
		}

		later := s.ReadAsync(report)
		if err := s.Err(); err != nil {
			return err
		}
		values, err := later.Values(1 + ops.MetricsSize)
		out = slices.Concat(values, ops.Values[float64](s, limbBuffer), sums)
		return err
	})
	return out, err
}

// sumFourShards sums in fixed point, as the all-reduce does. Two of the shards pass through an accumulator.
func sumFourShards(s *ops.Scope, sum torch.Tensor, format allreduce.Format, report torch.Tensor) {
	elements := sum.Shape()[0]
	var shards []torch.Tensor
	for i := range 4 {
		shards = append(shards, seededTensor(s, fmt.Sprint("shard ", i), ops.Float32, elements))
	}
	accumulator := ops.NewAccumulator(s, int(elements), format)
	accumulator.Add(s, shards[0], 0, 0)
	accumulator.Add(s, s.Scale(shards[1], 16), 1, 2) // raises the exponents
	terms := ops.FixedTerms{Tensors: append(shards[2:], accumulator.Tensor), Shards: []int{5, 7}}
	s.FixedSum(sum, terms, int(elements), format, report)
}
