package score_test

import (
	"math"
	"testing"

	"mp/run/metrics/score"
)

func TestAccuracy(t *testing.T) {
	got := score.Evaluate([]float32{3, 1, 2, 0, 5, 9}, []int64{0, 1}).Score()
	if got.Top1 != 50 || got.Top5 != 100 || got.Images != 2 {
		t.Errorf("got %+v, want one of two images correct", got)
	}
}

func TestEqualLogitsAreAtChance(t *testing.T) {
	got := score.Evaluate(make([]float32, 10*10), []int64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}).Score()
	if got.Top1 != 10 || got.Top5 != 50 {
		t.Errorf("got %+v, want 10 and 50 %%", got)
	}
}

func TestLimbsSumExactly(t *testing.T) {
	terms := []score.BatchMetrics{
		{Images: 3, Top1: 1, Top5: 2, Loss: 1 << 40, Hash: 0xfedcba9876543210},
		{Images: 65_535, Top1: 65_535, Top5: 65_535, Loss: 1<<63 - 1, Hash: math.MaxUint64, NonFinite: 9},
		{},
	}
	var want score.BatchMetrics
	floats, ints := make([]float32, score.NumLimbs), make([]int32, score.NumLimbs)
	for _, term := range terms {
		want.Add(term)
		f, n := make([]float32, score.NumLimbs), make([]int32, score.NumLimbs)
		score.WriteLimbs(term, f)
		score.WriteLimbs(term, n)
		for i := range f {
			floats[i] += f[i]
			ints[i] += n[i]
		}
	}
	if got := score.ReadLimbs(floats); got != want {
		t.Errorf("float32 limbs: got %+v, want %+v", got, want)
	}
	if got := score.ReadLimbs(ints); got != want {
		t.Errorf("int32 limbs: got %+v, want %+v", got, want)
	}
}

func TestNaNLossPropagates(t *testing.T) {
	var bad, good score.BatchMetrics
	bad.SetLoss(math.NaN(), 4)
	good.SetLoss(8, 4)
	good.Images, bad.Images = 4, 4
	if got := good.Score().Loss; got != 2 {
		t.Errorf("got a mean of %g, want 2", got)
	}
	good.Add(bad)
	if got := good.Score().Loss; !math.IsNaN(got) {
		t.Errorf("got a mean of %g, want NaN", got)
	}
}

// A training method's loss can be negative, in some shards or in all.
func TestNegativeLossesSurviveTheAllReduce(t *testing.T) {
	for want, sums := range map[float64][]float64{-1.25: {-3, -2}, -.5: {1, -3}, .5: {-1, 3}} {
		total := make([]float32, score.NumLimbs)
		for _, sum := range sums {
			shard, limbs := score.BatchMetrics{Images: 2}, make([]float32, score.NumLimbs)
			shard.SetLoss(sum, 2)
			score.WriteLimbs(shard, limbs)
			for i, limb := range limbs {
				total[i] += limb
			}
		}
		if got := score.ReadLimbs(total).Score().Loss; got != want {
			t.Errorf("sums %v: mean loss %g, want %g", sums, got, want)
		}
	}
}
