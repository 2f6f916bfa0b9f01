package model

import (
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// The head maps the appended features to the logits, so both must also give the images the same gradient.
func TestAppendedFeaturesAreTheInputOfTheHead(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	const classes = 3
	for arch, size := range map[string]int64{"simplenet": 32, "simplevit": 128, "scenenet": 32, "smallnet": 32, "resnet8": 16} {
		t.Run(arch, func(t *testing.T) {
			err := d.Do(t.Context(), func(s *ops.Scope) error {
				m, err := New(s, arch, Options{Classes: classes, ChannelsLast: true, Kernels: ops.Kernels{PackedLayers: true}})
				if err != nil {
					return err
				}
				defer m.Free()
				m.FreezeWeights()
				var weight torch.Tensor
				for _, p := range m.Params.Params() {
					if p.Name == m.Head()+".weight" {
						weight = s.Reshape(p.Tensor(), classes, -1)
					}
				}
				x := s.Leaf(s.ChannelsLast(s.Normal(s.Zeros(ops.Float32, 1, 3, size, size), s.Keys([]uint64{1}))))
				features := s.Narrow(m.Forward(s, x, Mode{AppendFeatures: true}), 1, classes, int64(FeatureCount(arch, nil)))
				got := s.Grad(s.Sum(s.MatMul(features, s.Permute(weight, 1, 0))), x)[0]
				want := s.Grad(s.Sum(m.Forward(s, x, Mode{})), x)[0]
				if difference := s.Item(s.Sum(s.Abs(s.Sub(got, want)))) / s.Item(s.Sum(s.Abs(want))); !(difference < 1e-4) {
					t.Errorf("the gradients differ by a fraction of %g", difference)
				}
				return s.Err()
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
