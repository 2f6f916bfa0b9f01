package explain_test

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model/explain"
	"mp/ops"
)

// linearNetwork has known attributions: logit k is k+1 times the sum of the pixels in the upper
// left quarter.
type linearNetwork struct{ size int64 }

func (r linearNetwork) Logits(s *ops.Scope, x torch.Tensor, p *explain.Probe) torch.Tensor {
	quarter := s.Sum(s.Narrow(s.Narrow(x, 2, 0, r.size/2), 3, 0, r.size/2), 1, 2, 3) // [N]
	weights := s.To(ops.From(s, []float64{1, 2, 3}, 1, 3), x.Dtype())
	return s.Mul(s.Reshape(quarter, x.Shape()[0], 1), weights)
}
func (linearNetwork) Layers() []string       { return nil }
func (linearNetwork) Traits() explain.Traits { return explain.Traits{} }

// isInQuarter reports whether element i of [N C size size] is in the upper left quarter.
func isInQuarter(i int, size int64) bool {
	x, y := int64(i)%size, int64(i)/size%size
	return x < size/2 && y < size/2
}

func linearBatch(s *ops.Scope, size int64) explain.Batch {
	b := explain.Batch{Labels: []int64{2, 0}, Keys: []uint64{explain.Key(5, 0), explain.Key(5, 1)}}
	b.Images = s.Scale(s.Abs(s.Normal(s.Zeros(ops.Float64, 2, 3, size, size), s.Keys(b.Keys))), 0.01)
	return b
}

func TestGradientMethodsAreExactOnLinearNetwork(t *testing.T) {
	const size = 16
	withCPU(t, func(s *ops.Scope) error {
		b, n := linearBatch(s, size), linearNetwork{size}
		x := ops.Values[float64](s, b.Images)
		for _, c := range []struct {
			name       string
			method     explain.Method
			timesInput bool // the attribution is the gradient times the image
		}{
			{"smoothgrad", explain.SmoothGrad{Samples: 3, Noise: .2}, false},
			{"inputxgradient", explain.InputXGradient{}, true},
			{"integratedgradients", explain.IntegratedGradients{Steps: 5}, true},
		} {
			a := c.method.Attribute(s, n, b)
			for i, got := range ops.Values[float64](s, a) {
				want := 0.0
				if isInQuarter(i, size) {
					want = float64(b.Labels[i/(3*size*size)] + 1)
					if c.timesInput {
						want *= x[i]
					}
				}
				if math.Abs(got-want) > 1e-9 {
					t.Fatalf("%s: element %d is %g, want %g", c.name, i, got, want)
				}
			}
			if c.timesInput {
				for i, g := range explain.Completeness(s, n, b, a) {
					if !(g.Relative() < 1e-9) || g.Want == 0 {
						t.Errorf("%s: sample %d adds up to %g, want %g", c.name, i, g.Sum, g.Want)
					}
				}
			}
		}
		if gaps := explain.Completeness(s, n, b, s.Scale(b.Images, 1)); gaps[0].Relative() < .1 {
			t.Errorf("the image itself satisfies completeness: %+v", gaps)
		}
		return s.Err()
	})
}

func TestMaskingMethodsFindTheQuarter(t *testing.T) {
	const size = 32
	withCPU(t, func(s *ops.Scope) error {
		b, n := linearBatch(s, size), linearNetwork{size}
		for name, m := range map[string]explain.Method{
			"occlusion": explain.Occlusion{Window: 8, Stride: 4},
			"rise":      explain.RISE{Masks: 400, Grid: 4, Keep: .5},
		} {
			v := ops.Values[float64](s, m.Attribute(s, n, b))
			var in, out float64
			for i, a := range v[:size*size] { // label 2, whose logit the quarter raises most
				if isInQuarter(i, size) {
					in += a / (size * size / 4)
				} else {
					out += a / (size * size * 3 / 4)
				}
			}
			if !(in > 1.05*out) {
				t.Errorf("%s: mean = %g inside the quarter and %g outside, want more inside", name, in, out)
			}
		}
		// Occluding a pixel far from the quarter does not change the logit.
		v := ops.Values[float64](s, explain.Occlusion{Window: 5, Stride: 4}.Attribute(s, n, b))
		if far := v[size*size-1]; far != 0 {
			t.Errorf("occlusion: last pixel = %g, want 0", far)
		}
		return s.Err()
	})
}

func TestScoresSeparateGoodAndBadMaps(t *testing.T) {
	const size = 16
	withCPU(t, func(s *ops.Scope) error {
		b, n := linearBatch(s, size), linearNetwork{size}
		v, w := make([]float64, 2*size*size), make([]float64, 2*size*size)
		for i := range v {
			if isInQuarter(i, size) {
				v[i] = 1
			} else {
				w[i] = 1
			}
		}
		good, bad := ops.From(s, v, 2, 1, size, size), ops.From(s, w, 2, 1, size, size)
		removal := explain.Removal{Steps: 8}
		g, w2 := removal.Areas(s, n, b, good), removal.Areas(s, n, b, bad)
		if !(g[0].Deletion < w2[0].Deletion && g[0].Insertion > w2[0].Insertion) {
			t.Errorf("areas of the right map %+v, of the wrong one %+v", g[0], w2[0])
		}
		// The gradient predicts a linear network exactly.
		exact := explain.Infidelity{Samples: 4, Noise: .1}
		weights := make([]float64, 2*size*size)
		for i := range weights {
			if isInQuarter(i, size) {
				weights[i] = float64(b.Labels[i/(size*size)] + 1)
			}
		}
		right := ops.From(s, weights, 2, 1, size, size)
		if e := exact.Measure(s, n, b, right); !(e[0] < 1e-18 && e[1] < 1e-18) {
			t.Errorf("infidelity of the gradient %v, want 0", e)
		}
		half := s.Scale(right, .5)
		plain, scaled := exact.Measure(s, n, b, half), explain.Infidelity{Samples: 4, Noise: .1, Scaled: true}.Measure(s, n, b, half)
		if !(plain[0] > 1e-3 && scaled[0] < 1e-18) {
			t.Errorf("infidelity of half the gradient %v, at the best scale %v", plain, scaled)
		}
		return s.Err()
	})
}

func TestRankCorrelation(t *testing.T) {
	for _, c := range []struct {
		a, b []float64
		want float64
	}{
		{[]float64{1, 2, 3, 4}, []float64{10, 20, 30, 400}, 1},
		{[]float64{1, 2, 3, 4}, []float64{4, 3, 2, 1}, -1},
		{[]float64{1, 2, 2, 3}, []float64{1, 3, 2, 4}, 0.9486832980505138}, // scipy.stats.spearmanr
		{[]float64{1, 1, 1}, []float64{1, 2, 3}, math.NaN()},
	} {
		got := explain.RankCorrelation(c.a, c.b)
		if math.IsNaN(c.want) != math.IsNaN(got) || math.Abs(got-c.want) > 1e-12 {
			t.Errorf("%v and %v: got %v, want %v", c.a, c.b, got, c.want)
		}
	}
}

func TestRendering(t *testing.T) {
	gray := []byte{100, 100, 100, 100, 100, 100, 100, 100, 100, 100, 100, 100}
	m := []float32{0, 0, 0, 1}
	red := explain.RedOverlay(gray, m)
	if red[9] != 255 || red[10] != 33 || red[0] != 100 || gray[9] != 100 {
		t.Errorf("red where the map exceeds twice its mean: got %v", red)
	}
	flat, nan := []float32{2, 2, 2, 2}, []float32{0, float32(math.NaN()), 0, 0}
	for _, m := range [][]float32{m, flat, nan} {
		if h, b := explain.Heatmap(m), explain.Blend(gray, m); len(h) != 12 || len(b) != 12 {
			t.Errorf("images of %d and %d bytes, want 12", len(h), len(b))
		}
	}
	before := -1.0
	values := make([]float32, 201)
	for i := range values {
		values[i] = float32(min(i, 199))
	}
	h := explain.Heatmap(values)
	for i := range 200 {
		l := .299*float64(h[3*i]) + .587*float64(h[3*i+1]) + .114*float64(h[3*i+2])
		if l < before-1 { // bytes are rounded
			t.Fatalf("colour %d is darker than the one before: %g after %g", i, l, before)
		}
		before = l
	}
}

// A guided ReLU passes a gradient only where both its input and the gradient are positive.
func TestGuidedReLUBlocksNegativeGradients(t *testing.T) {
	withCPU(t, func(s *ops.Scope) error {
		x := s.Leaf(ops.From(s, []float64{-1, 2, 3, 0}, 4))
		dy := ops.From(s, []float64{5, 7, -9, 4}, 4)
		y := s.GuidedReLU(x)
		got := ops.Values[float64](s, s.Pullback(y, dy, x)[0])
		if want := []float64{0, 7, 0, 0}; !slices.Equal(got, want) {
			t.Errorf("gradient %v, want %v", got, want)
		}
		if v := ops.Values[float64](s, y); !slices.Equal(v, []float64{0, 2, 3, 0}) {
			t.Errorf("got %v", v)
		}
		return s.Err()
	})
}

// A failing forward pass fails the scope and does not panic.
func TestForwardErrorsPropagate(t *testing.T) {
	for _, e := range explain.Methods() {
		withCPU(t, func(s *ops.Scope) error {
			c := s.Child()
			e.New(quickConfig(16)).Attribute(c, failingNetwork{}, linearBatch(s, 16))
			if err := c.Err(); err == nil || !strings.Contains(err.Error(), "broken") {
				t.Errorf("%s: got %v", e.Name, err)
			}
			return nil
		})
	}
}

// failingNetwork fails like a network that runs out of memory.
type failingNetwork struct{}

func (failingNetwork) Logits(s *ops.Scope, _ torch.Tensor, _ *explain.Probe) torch.Tensor {
	s.Fail(errors.New("broken"))
	return torch.Tensor{}
}
func (failingNetwork) Layers() []string { return []string{"one"} }
func (failingNetwork) Traits() explain.Traits {
	return explain.Traits{ReLU: true, Attention: true}
}
