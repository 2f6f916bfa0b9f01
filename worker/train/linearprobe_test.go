package train_test

import (
	"slices"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

func TestProbeAveragesFlipsOnlyWithBatchNorm(t *testing.T) {
	p := testjob.Images(t)
	for name, want := range map[string]bool{job.ModelSceneNet: true, job.ModelSimpleViT: false} {
		features := func(flip bool) []int32 {
			s := testjob.Short(t, name, 2)
			s.Shards, s.LinearProbe, s.FreezeStats, s.Flip = 1, true, true, flip
			bits, err := newReplica(t, s, p).Probe.Features(t.Context(), []int{0}, func(int) {})
			if err != nil {
				t.Fatal(err)
			}
			return bits
		}
		if got := !slices.Equal(features(true), features(false)); got != want {
			t.Errorf("%s: flips change the features: %v, want %v", name, got, want)
		}
	}
}
