package explain_test

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/model/explain"
	"mp/model/modeltest"
	"mp/ops"
)

// scenenet uses golden weights, because its residual blocks are the identity at initialisation.
var scenenet = modeltest.Golden{Arch: "scenenet", Classes: 10}

// imageSizes are the input sizes by architecture. SimpleViT's position embeddings require 128.
var imageSizes = map[string]int{"scenenet": 64, "simplevit": 128}

// newNetworkAndBatch returns a network and a synthetic batch for it.
func newNetworkAndBatch(t *testing.T, s *ops.Scope, arch string, samples int) (network, explain.Batch) {
	t.Helper()
	var m *model.Model
	var err error
	if o := (model.Options{Classes: 10, DType: ops.Float64, Seed: 1}); arch == scenenet.Arch {
		m, err = scenenet.New(s, o)
	} else {
		m, err = model.New(s, arch, o)
	}
	if err != nil {
		t.Fatal(err)
	}
	size := imageSizes[arch]
	v := make([]float64, samples*3*size*size)
	for i := range v {
		v[i] = math.Sin(float64(i)*.37) + math.Cos(float64(i/size)*.11)
	}
	b := explain.Batch{Images: ops.From(s, v, int64(samples), 3, int64(size), int64(size))}
	s.NoGrad(func() {
		_, top := s.TopK(m.Forward(s, b.Images, model.Mode{}), 1)
		b.Labels = ops.Values[int64](s, top) // explain the predictions
	})
	for i := range samples {
		b.Keys = append(b.Keys, explain.Key(1, uint64(i)))
	}
	return network{m}, b
}

// quickConfig returns settings that need few passes. The occlusion window covers a quarter of an
// image.
func quickConfig(size int) explain.Config {
	c := explain.DefaultConfig()
	c.Samples, c.Steps, c.Window, c.Stride, c.Masks = 2, 3, int64(size/2), int64(size/2), 4
	return c
}

// A sample's map must not depend on the rest of its batch. Only the random methods may depend on
// its key.
func TestMapsDependOnlyOnSampleAndKey(t *testing.T) {
	for _, arch := range []string{"scenenet", "simplevit"} {
		withCPU(t, func(s *ops.Scope) error {
			n, b := newNetworkAndBatch(t, s, arch, 2)
			all, err := explain.Find([]string{"all"}, n, quickConfig(imageSizes[arch]))
			if err != nil {
				return err
			}
			for _, e := range all {
				m := e.New(quickConfig(imageSizes[arch]))
				both := ops.Values[float64](s, s.To(m.Attribute(s, n, b), ops.Float64))
				alone := explain.Batch{Images: s.Narrow(b.Images, 0, 1, 1), Labels: b.Labels[1:], Keys: b.Keys[1:]}
				one := ops.Values[float64](s, s.To(m.Attribute(s, n, alone), ops.Float64))
				if s.Err() != nil {
					return s.Err()
				}
				if len(both) != 2*len(one) {
					t.Errorf("%s, %s: %d values of two samples, %d of one", arch, e.Name, len(both), len(one))
					continue
				}
				scale, worst, spread := 0., 0., 0.
				for i, v := range one {
					scale, worst = max(scale, math.Abs(v)), max(worst, math.Abs(v-both[len(one)+i]))
					spread = max(spread, math.Abs(v-one[0]))
				}
				if !(worst <= 1e-9*scale) || scale == 0 || spread == 0 {
					t.Errorf("%s, %s: differs by %.2g in a larger batch; largest value %.2g, spread %.2g",
						arch, e.Name, worst, scale, spread)
				}
				if arch == "scenenet" {
					alone.Keys = []uint64{explain.Key(2, 1)}
					same := slices.Equal(one, ops.Values[float64](s, s.To(m.Attribute(s, n, alone), ops.Float64)))
					if random := e.Name == "smoothgrad" || e.Name == "rise"; random == same {
						t.Errorf("%s: equal with another key: %t", e.Name, same)
					}
				}
			}
			return nil
		})
	}
}

// Integrated gradients sum to the logit difference between the image and the baseline (Sundararajan
// et al., 2017, section 3).
func TestIntegratedGradientsAreComplete(t *testing.T) {
	withCPU(t, func(s *ops.Scope) error {
		n, b := newNetworkAndBatch(t, s, "simplevit", 1) // smooth, so the quadrature converges fast
		defer n.Free()
		gap := func(steps int) float64 {
			worst := 0.
			for _, g := range explain.Completeness(s, n, b, explain.IntegratedGradients{Steps: steps}.Attribute(s, n, b)) {
				worst = max(worst, g.Relative())
			}
			return worst
		}
		few, many := gap(2), gap(24)
		if s.Err() == nil && !(many < 1e-4 && many < few) {
			t.Errorf("gap of %.2g with 2 steps, %.2g with 24", few, many)
		}
		return s.Err()
	})
}

// Occluding the entire image yields the logit difference between the image and the baseline.
func TestFullOcclusionEqualsLogitDifference(t *testing.T) {
	withCPU(t, func(s *ops.Scope) error {
		n, b := newNetworkAndBatch(t, s, "scenenet", 2)
		map1 := ops.Values[float64](s, explain.Occlusion{Window: 64, Stride: 64}.Attribute(s, n, b))
		gaps := explain.Completeness(s, n, b, b.Images)
		if s.Err() != nil {
			return s.Err()
		}
		for i, g := range gaps {
			if got := map1[i*64*64]; math.Abs(got-g.Want) > 1e-9*math.Abs(g.Want) {
				t.Errorf("sample %d: got %g, want %g", i, got, g.Want)
			}
		}
		return nil
	})
}

func TestFindRejectsUnsupportedMethods(t *testing.T) {
	withCPU(t, func(s *ops.Scope) error {
		cnn, _ := newNetworkAndBatch(t, s, "scenenet", 1)
		vit, _ := newNetworkAndBatch(t, s, "simplevit", 1)
		layer := quickConfig(64)
		layer.Layer = "nowhere"
		none := quickConfig(64)
		none.Steps = 0
		for _, c := range []struct {
			name   string
			n      network
			config explain.Config
			want   string
		}{
			{"lime", cnn, quickConfig(64), "saliency, inputxgradient"},
			{"rollout", cnn, quickConfig(64), "attention"},
			{"guidedbackprop", vit, quickConfig(128), "ReLUs"},
			{"gradcam", cnn, layer, "nowhere"},
			{"integratedgradients", cnn, none, "steps"},
		} {
			_, err := explain.Find([]string{c.name}, c.n, c.config)
			if !errors.Is(err, explain.ErrConfig) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want an ErrConfig that contains %q", c.name, err, c.want)
			}
		}
		return nil
	})
}
