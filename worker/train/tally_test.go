package train

import (
	"math"
	"testing"

	"mp/ops"
	"mp/run/metrics/score"
)

// The device encodes a shard's metrics exactly as the host does.
func TestDeviceTallyMatchesHost(t *testing.T) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	for _, loss := range []float64{2.302585, 0, -1e-9, -2.5, -1e9, math.Inf(-1), math.NaN(), math.Inf(1), 1e13, 1e12} {
		loss = float64(float32(loss))
		want := score.BatchMetrics{Images: 3, Top1: 1, Top5: 2, Hash: 0xfedcba9876543210}
		want.SetLoss(loss*3, 3)
		err := device.Do(t.Context(), func(s *ops.Scope) error {
			logits := []float32{9, 1, 2, 3, 4, 5, 5, 4, 3, 2, 1, 0, 5, 4, 3, 2, 1, 0}
			limbs := s.Zeros(ops.Float32, score.NumLimbs)
			s.WriteMetrics(ops.From(s, logits, 3, 6), ops.From(s, []int64{0, 4, 5}, 3), ops.From(s, []float32{float32(loss)}), s.Keys([]uint64{want.Hash}), s.Zeros(ops.Float64, 1+ops.MetricsSize), 1, limbs)
			if got := score.ReadLimbs(ops.Values[float32](s, limbs)); s.Err() == nil && got != want {
				t.Errorf("a mean loss of %g: got %+v, want %+v", loss, got, want)
			}
			return s.Err()
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
