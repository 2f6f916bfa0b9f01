package model_test

import (
	"math"
	"path/filepath"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/model/modeltest"
	"mp/ops"
)

// gradientPenalty returns the squared norm of the loss's gradient with respect to images x.
func gradientPenalty(s *ops.Scope, m *model.Model, x torch.Tensor, mode model.Mode) torch.Tensor {
	x = s.Leaf(x)
	g := s.RetainedGrad(s.Sum(s.Narrow(s.LogSoftmax(m.Forward(s, x, mode), 1), 1, 0, 1)), true, x)[0]
	return s.Sum(s.Mul(g, g))
}

// The weight gradient of a gradient penalty needs every layer's second derivative. In float64 it must match a finite
// difference, and in float32, where the custom kernels would run, that result.
func TestDoubleBackwardThroughEveryKindOfNetwork(t *testing.T) {
	for _, name := range []string{"resnet18", "simplevit", "convolutions", "attention", "tokens"} {
		var slopes []float64
		for _, dtype := range []ops.DType{ops.Float64, ops.Float32} {
			withCPUScope(t, func(s *ops.Scope) (err error) {
				o := model.Options{Classes: 3, DType: dtype, ChannelsLast: true, Kernels: ops.Kernels{OwnConv: name == "convolutions", TunedProducts: true}, Seed: 1}
				var m *model.Model
				size := map[string]int64{"resnet18": 32, "simplevit": 128}[name]
				if size > 0 {
					m, err = model.New(s, name, o)
				} else {
					e := readExported(t, filepath.Join("testdata", "networks", name))
					size = e.Size
					m, err = e.newModel(s, o)
				}
				if err != nil {
					return err
				}
				defer m.Free()
				x := s.ChannelsLast(s.To((&modeltest.Golden{Batch: 2, Size: size}).Images(s, ops.Float32), dtype))
				mode := model.Mode{Train: name != "resnet18", Keys: s.Keys([]uint64{1, 2}), DoubleBackward: true}
				grads := s.Zeros(dtype, m.Params.Len())
				s.GradInto(gradientPenalty(s, m, x, mode), m.Params, grads, nil)
				slope := math.Sqrt(s.Item(s.Sum(s.Mul(grads, grads))))
				if slopes = append(slopes, slope); dtype == ops.Float32 {
					return s.Err()
				}
				const step = 1e-8 // short enough to cross no kink of a ReLU
				var penalties [2]float64
				for i, distance := range []float64{step, -2 * step} {
					m.Params.CopyFrom(s, s.Add(m.Params.Buffer(), s.Scale(grads, distance/slope)))
					penalties[i] = s.Item(gradientPenalty(s, m, x, mode))
				}
				if want := (penalties[0] - penalties[1]) / (2 * step); s.Err() == nil && !(math.Abs(slope/want-1) < 1e-4) {
					t.Errorf("%s: the penalty's gradient has norm %g, a finite difference gives %g", name, slope, want)
				}
				return s.Err()
			})
		}
		if !(math.Abs(slopes[1]/slopes[0]-1) < 1e-2) {
			t.Errorf("%s: the penalty's gradient has norm %g in float32 and %g in float64", name, slopes[1], slopes[0])
		}
	}
}
