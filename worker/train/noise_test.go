package train

import (
	"math"
	"testing"

	"mp/data/input"
	"mp/ops"
	"mp/run/job"
)

// Gray 0.9 plus noise of 0.25 often exceeds 1, so clipping would lower both moments.
func TestNoiseIsInPixelUnitsAndUnclipped(t *testing.T) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	const area = 100 * 100
	std := []float64{0.1, 0.5, 2}
	j := &Job{Spec: job.Spec{Noise: 0.25}, Input: input.Spec{Std: std}}
	x := make([]float64, 3*area)
	for i := range x {
		x[i] = 0.9 / std[i/area]
	}
	if err := device.Do(t.Context(), func(s *ops.Scope) error {
		x = ops.Values[float64](s, j.addNoise(s, ops.From(s, x, 1, 3, 100, 100), s.Keys([]uint64{1})))
		return s.Err()
	}); err != nil {
		t.Fatal(err)
	}
	for c := range std {
		var mean, variance float64
		for _, v := range x[c*area:][:area] {
			d := v*std[c] - 0.9
			mean, variance = mean+d/area, variance+d*d/area
		}
		if math.Abs(mean) > 0.01 || math.Abs(math.Sqrt(variance)-0.25) > 0.007 {
			t.Errorf("channel %d: the noise has mean %.4f and deviation %.4f, want 0 and 0.25", c, mean, math.Sqrt(variance))
		}
	}
}
