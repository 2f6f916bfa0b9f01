package devicecheck

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// reports does what a device does of a step without the host: it counts, and sums shards. The bits are the CPU's.
func (c *check) reports(ctx context.Context) error {
	want, err := reported(ctx, c.Host)
	if err != nil {
		return fmt.Errorf("report on the CPU: %w", err)
	}
	return c.hold(ctx, "sums over shards, bits", "report of a step", 0, func() (float64, error) {
		got, err := reported(ctx, c.Device)
		if err == nil && !slices.Equal(got, want) {
			return 1, nil
		}
		return 0, err
	})
}

// reported is a report, the limbs of a tally, and a sum of three shards.
func reported(ctx context.Context, d *ops.Device) (out []float64, err error) {
	const images, classes, limbs, elements, bits = 300, 100, 32, 9*ops.FixedBlock + 5, 29
	if !d.StepsAlone() {
		return nil, fmt.Errorf("%s has no kernels for this: mp's CUDA library is missing", d)
	}
	err = d.Do(ctx, func(s *ops.Scope) error {
		labels := make([]int64, images)
		for i := range labels {
			labels[i] = int64(i * 31 % classes)
		}
		report, travels, sum := s.Zeros(ops.Float64, 1+ops.TallySize), s.Zeros(ops.Float32, limbs), s.Zeros(ops.Float32, elements)
		loss := s.Abs(tensor(s, "loss", ops.Float32, 1))
		s.Tally(tensor(s, "logits", ops.Float32, images, classes), ops.From(s, labels, images), loss, ops.From(s, []int64{1<<40 + 3}, 1), report, 1, travels)
		var shards []torch.Tensor
		for i := range 3 {
			shards = append(shards, tensor(s, fmt.Sprint("shard ", i), ops.Float32, elements))
		}
		s.FixedSum(sum, shards, elements, bits, report)
		later := s.ReadLater(report)
		if err := s.Err(); err != nil {
			return err
		}
		told, err := later.Values(1 + ops.TallySize)
		out = slices.Concat(told, ops.Values[float64](s, travels), ops.Values[float64](s, sum))
		return err
	})
	return out, err
}
