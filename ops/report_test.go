package ops

import (
	"math"
	"slices"
	"testing"

	"mp/allreduce"

	torch "github.com/wangkuiyi/gotorch"
)

func TestFixedSumMatchesSingleWorkerSum(t *testing.T) {
	const length, bits, shards = 5*FixedBlock + 37, 29, 3
	withCPUScope(t, func(s *Scope) error {
		var vectors []torch.Tensor
		exponents, integers := make([]byte, 6), make([]int32, length)
		all := make([][]float32, shards)
		for i := range all {
			all[i] = make([]float32, length)
			for j := range all[i] {
				all[i][j] = float32(math.Sin(float64(7*i+j)) * math.Exp2(float64(j%40-20)))
			}
			FixedExponents(exponents, all[i])
			vectors = append(vectors, From(s, all[i], length))
		}
		for i, v := range all {
			FixedQuantize(integers, v, exponents, bits, 0, i > 0)
		}
		want := make([]float32, length)
		FixedDequantize(want, integers, exponents, bits)

		sum, report := s.Zeros(Float32, length+10), s.Zeros(Float64, 4)
		s.FixedSum(sum, FixedTerms{Tensors: vectors}, length, allreduce.Format{Quantizer: allreduce.Quantizer{Bits: bits, Step: 1}}, report)
		if got := Values[float32](s, sum); !slices.Equal(got[:length], want) || Values[float64](s, report)[0] != 0 {
			t.Errorf("the sum differs, or the stop flag is set")
		}
		for _, bad := range []float32{float32(math.NaN()), float32(math.Inf(-1)), math.MaxFloat32} {
			all[1][length-1], all[2][length-1] = bad, bad
			s.CopyInto(report, s.Zeros(Float64, 4))
			s.FixedSum(sum, FixedTerms{Tensors: []torch.Tensor{vectors[0], From(s, all[1], length), From(s, all[2], length)}}, length, allreduce.Format{Quantizer: allreduce.Quantizer{Bits: bits, Step: 1}}, report)
			if Values[float64](s, report)[0] != 1 {
				t.Errorf("%g twice in a sum: the stop flag is not set", bad)
			}
		}
		return s.Err()
	})
}

func TestWriteMetricsCountsTop1AndTop5(t *testing.T) {
	nan := float32(math.NaN())
	logits := []float32{
		0, 1, 2, 3, 4, 5, // label 5: first
		5, 4, 3, 2, 1, 0, // label 4: fifth
		5, 4, 3, 2, 1, 0, // label 5: sixth
		1, 1, 0, 0, 0, 0, // label 1: tied for first
		nan, 0, 0, 0, 0, 0, // label 0: NaN never counts as correct
	}
	labels := []int64{5, 4, 5, 1, 0}
	withCPUScope(t, func(s *Scope) error {
		for _, loss := range []float32{1.5, nan, float32(math.Inf(1)), 1e13} {
			report := s.Zeros(Float64, 1+2*MetricsSize)
			s.WriteMetrics(From(s, logits, 5, 6), From(s, labels, 5), From(s, []float32{loss}), s.Keys([]uint64{77}),
				report, 1+MetricsSize, s.Zeros(Float32, 32))
			got := Values[float64](s, report)
			if s.Err() != nil {
				return s.Err()
			}
			wantStop := float64(boolToInt(loss != 1.5))
			countsMatch := got[4] == 2 && got[5] == 3
			lossMatches := math.Float32bits(float32(got[6])) == math.Float32bits(loss)
			if got[0] != wantStop || !countsMatch || !lossMatches {
				t.Errorf("loss %g: got report %v, want stop flag %g and, from index 4, top-1 2, top-5 3 and the loss", loss, got, wantStop)
			}
		}
		return s.Err()
	})
}

func TestStopFlagSkipsUpdate(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		w, g := s.Zeros(Float32, 32), From(s, slices.Repeat([]float32{1}, 32), 32)
		f := UpdateBuffers{Weights: w, Grads: g, Decay: s.Zeros(Float32, 2), First: s.Zeros(Float32, 32), StopFlag: From(s, []float64{1, 0}, 2)}
		r := UpdateRule{LR: .5, Beta1: .9, Scale: 1}
		s.Update(r, f)
		if slices.Max(Values[float32](s, w)) != 0 || slices.Max(Values[float32](s, f.First)) != 0 {
			t.Error("the update changed the weights or the momentum despite the stop flag")
		}
		f.StopFlag = From(s, []float64{0, 1}, 2)
		s.Update(r, f)
		if got := Values[float32](s, w)[31]; got != -.5 {
			t.Errorf("got %g, want -0.5 without the stop flag", got)
		}
		return s.Err()
	})
}

func TestAsyncReadIgnoresLaterWrites(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		x := From(s, []float64{1, 2}, 2)
		r := s.ReadAsync(x)
		s.CopyInto(x, s.Zeros(Float64, 2))
		if got, err := r.Values(2); err != nil || !slices.Equal(got, []float64{1, 2}) {
			t.Errorf("got %v, %v; want the values at the time of the call", got, err)
		}
		return s.Err()
	})
}
