package gpucheck

import (
	"math"
	"testing"

	"mp/ops"
)

func TestLimitsFollowTheCoarsestFormat(t *testing.T) {
	for _, c := range []struct {
		name             string
		dtypes           []ops.DType
		tf32             bool
		tolerance, gross float64
	}{
		{"float32", []ops.DType{ops.Float32, ops.Int64}, false, 0x1p-12, 0.01},
		{"tf32", []ops.DType{ops.Float32}, true, 0x1p-8, 0x3p-8},
		{"bfloat16 with float32 weights", []ops.DType{ops.BFloat16, ops.Float32}, true, 0x1p-6, 0x3p-6},
		{"float16", []ops.DType{ops.Float16}, false, 0x1p-9, 0.01},
		{"float64", []ops.DType{ops.Float64}, true, 0x1p-41, 0.01},
		{"a cast from float64", []ops.DType{ops.Float64, ops.Float32}, false, 0x1p-12, 0.01},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := deriveLimits(c.dtypes, c.tf32)
			if got.tolerance != c.tolerance {
				t.Errorf("got the tolerance %g, want %g", got.tolerance, c.tolerance)
			}
			if got.gross != c.gross {
				t.Errorf("got the gross limit %g, want %g", got.gross, c.gross)
			}
		})
	}
}

func TestJudgeExcusesOnlyUncertainElements(t *testing.T) {
	const n = 1000
	nan, inf := math.NaN(), math.Inf(1)
	for _, c := range []struct {
		name        string
		got         float64 // of element 0; all others are exact, and 1
		uncertainty [2]float64
		want        float64
	}{
		{"exact", 1, [2]float64{0, 0}, 0},
		{"one wrong element", 1.5, [2]float64{0, 0}, 0.5},
		{"at a kink", 0, [2]float64{1, 0}, 0},
		{"a kink elsewhere", 1.5, [2]float64{0, 1}, 0.5 - 3.0/n},
		{"NaN", nan, [2]float64{0, 0}, inf},
		{"an overflow that the CPU has too", inf, [2]float64{inf, 0}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, exact, uncertainty := make([]float64, n), make([]float64, n), make([]float64, n)
			for i := range n {
				got[i] = 1
				exact[i] = 1
			}
			got[0] = c.got
			copy(uncertainty, c.uncertainty[:])
			excess := judge(got, exact, uncertainty, 0).excess
			if isClose := excess == c.want || math.Abs(excess-c.want) < 1e-12; !isClose {
				t.Errorf("got the excess %g, want %g", excess, c.want)
			}
		})
	}
}
