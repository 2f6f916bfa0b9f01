package model_test

import (
	"math"
	"slices"
	"testing"

	"mp/model"
	"mp/ops"
)

const noiseClasses = 4096

// noiseLogits returns a function that runs a network whose logits [N 4096] are one random node with these arguments.
func noiseLogits(t *testing.T, s *ops.Scope, args string) func(n int64, train bool) []float64 {
	g, err := model.ReadGraph(`{"version":3,"name":"Noise","classes":4096,"side":16,"result":"%4","values":[["input"],["scalar",0.25,"float"],` +
		`["expand","%1",[{"batch":1},4096]],["random","%2",` + args + `],["cast","%3","float"]]}`)
	var m *model.Model
	if err == nil {
		m, err = model.New(s, "noise.safetensors", model.Options{Classes: noiseClasses, Graph: g})
	}
	if err != nil {
		s.Fail(err)
	} else if want := args != `"uniform",false`; g.IsRandomized() != want {
		t.Errorf("%s: IsRandomized is not %t", args, want)
	}
	return func(n int64, train bool) []float64 {
		if s.Err() != nil {
			return make([]float64, n*noiseClasses)
		}
		return ops.Values[float64](s, m.Forward(s, s.Zeros(ops.Float32, n, 3, 16, 16), model.Mode{Train: train}))
	}
}

// Rows and passes are uncorrelated, and have their distribution's mean, variance and kurtosis.
func TestRandomNodeDistributions(t *testing.T) {
	for args, want := range map[string][3]float64{
		`"normal",true`: {0, 1, 3}, `"uniform",true`: {.5, 1. / 12, 1.8}, `"bernoulli",true`: {.25, .1875, 7. / 3}, `"integer",true,-2,3`: {0, 2, 1.7},
	} {
		withCPUScope(t, func(s *ops.Scope) error {
			logits := noiseLogits(t, s, args)
			rows := slices.Collect(slices.Chunk(append(logits(2, false), logits(2, false)...), noiseClasses))
			all := slices.Concat(rows...)
			var kurtosis float64
			for _, v := range all {
				kurtosis += math.Pow(v-want[0], 4) / (want[1] * want[1]) / float64(len(all))
			}
			if !(math.Abs(kurtosis-want[2]) < .4) {
				t.Errorf("%s: kurtosis %.2f, want %.2f", args, kurtosis, want[2])
			}

			for i, a := range rows {
				for j, b := range rows {
					var mean, correlation float64
					for k := range a {
						mean += (a[k] - want[0]) / math.Sqrt(want[1]) / noiseClasses
						correlation += (a[k] - want[0]) * (b[k] - want[0]) / want[1] / noiseClasses
					}
					if i == j {
						correlation--
					}
					if !(math.Abs(mean) < .08 && math.Abs(correlation) < .1) { // five standard deviations
						t.Errorf("%s: row %d has a mean that is off by %.2f, and a correlation with row %d that is off by %.2f", args, i, mean, j, correlation)
					}
				}
			}
			return s.Err()
		})
	}
}

func TestKeyedNoiseDependsOnlyOnKeyAndPass(t *testing.T) {
	withCPUScope(t, func(s *ops.Scope) error {
		logits := noiseLogits(t, s, `"uniform",false`)
		s.KeyNoise(s.Keys([]uint64{3, 1}))
		first, second := logits(2, true), logits(4, true) // the second has two views of each sample
		s.KeyNoise(s.Keys([]uint64{1}))
		alone, again := logits(1, true), logits(1, true)
		if !slices.Equal(alone, first[noiseClasses:]) || !slices.Equal(again, second[noiseClasses:2*noiseClasses]) {
			t.Error("a sample's noise depends on the other samples")
		}
		if slices.Equal(alone, again) || slices.Equal(again, second[3*noiseClasses:]) {
			t.Error("two passes or views have the same noise")
		}
		if mean := logits(1, false); slices.Min(mean) != .5 || slices.Max(mean) != .5 {
			t.Error("evaluation does not replace the noise of training by its mean")
		}
		return s.Err()
	})
}
