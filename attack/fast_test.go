package attack_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

// defaultCase returns an attack with its default options in a threat model.
func defaultCase(t *testing.T, name string, norm attack.Norm, eps float64) attacktest.Case {
	t.Helper()
	o, err := attack.Defaults(name)
	if err != nil {
		t.Fatal(err)
	}
	o.Norm = norm
	o.Eps = eps
	return attacktest.Case{Name: name, Options: o}
}

func TestFastCostsAtMostATenthOfAutoAttack(t *testing.T) {
	countPasses := func(name string) int {
		cost := attack.MaxCost(name, defaultCase(t, name, attack.Linf, .1).Options)
		return cost.Forwards + 2*cost.Gradients
	}
	if got, limit := countPasses("fast"), countPasses("autoattack")/10; got > limit {
		t.Errorf("fast costs up to %d forward passes, want at most %d", got, limit)
	}
}

func TestFastFindsTheExactRobustAccuracy(t *testing.T) {
	const robust = 12
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		for _, classes := range []int{2, 30} {
			m := newLinearModel(classes, 40, 1, 8, 8)
			for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
				d, warnings := diagnose(t, s, m.net(s, 1), m.batch(s), defaultCase(t, "fast", norm, m.radius(norm, robust)))
				if d.CorrectAttacked != robust {
					t.Errorf("%s, %d classes: %d images resist, want %d", norm, classes, d.CorrectAttacked, robust)
				}
				if warnings != "" {
					t.Errorf("%s, %d classes: warnings = %q, want none", norm, classes, warnings)
				}
			}
		}
		return s.Err()
	})
}

func TestFastSpendsMostOnNearlyFooledImages(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 1, 1, 8, 8)
		distance := m.distance(attack.Linf, 0, 1-int(m.labels[0]))
		const (
			fooled = 1 + 11                        // the clean image and the first search
			far    = fooled + 4 + 11 + 21 + 31 + 1 // the rounds for all images, Square, and the check for zero gradients
			long   = 15 + 41 + 71 + 101            // the selective rounds
		)
		for _, test := range []struct {
			eps      float64 // in units of distance
			restarts int
			want     int
		}{
			{1.1, 1, fooled},
			{.5, 1, far},
			{.99, 1, far + long},
			{.99, 2, far + long + 21 + long},
		} {
			o := defaultCase(t, "fast", attack.Linf, test.eps*distance).Options
			o.Restarts = test.restarts
			a, err := attack.New("fast", o)
			if err != nil {
				return err
			}
			res, err := a.Perturb(context.Background(), s, m.net(s, 1), m.batch(s))
			if err != nil {
				return err
			}
			if got := res.Queries[0]; got != test.want {
				t.Errorf("eps at %g of the distance, %d restarts: %d queries, want %d", test.eps, test.restarts, got, test.want)
			}
		}
		return s.Err()
	})
}

// Like robust MNIST networks, this one ignores values below a threshold, so black images have no gradient. Above it, half
// of the 64 values raise the wrong class, and the others lower it.
func TestFastCrossesFlatRegionsAndWarns(t *testing.T) {
	const images = 6
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		b := newLinearModel(2, images, 1, 8, 8).batch(s)
		b.X = s.Scale(b.X, 0)
		clear(b.Labels)
		weights := ops.From(s, slices.Repeat([]float32{0, 1, 0, -1}, 32), 64, 2)

		for _, test := range []struct {
			norm                    attack.Norm
			eps, threshold, optimum float64
		}{
			{attack.Linf, .3, .2, 32 * .1},
			{attack.L2, 1, .25, 4 * .25},
			{attack.L1, 1, .5, .5},
		} {
			for fraction, want := range map[float64]int{.8: 0, 1.01: images} {
				margin := ops.From(s, []float32{float32(fraction * test.optimum), 0}, 1, 2)
				v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
					above := s.ReLU(s.Offset(x, -test.threshold))
					return s.Add(s.MatMul(s.Reshape(above, -1, 64), weights), margin)
				}}

				d, warnings := diagnose(t, s, v, b, defaultCase(t, "fast", test.norm, test.eps))
				if d.CorrectAttacked != want {
					t.Errorf("%s, margin at %g of the optimum: %d images resist, want %d", test.norm, fraction, d.CorrectAttacked, want)
				}
				if !strings.Contains(warnings, "gradient masking") {
					t.Errorf("%s, margin at %g of the optimum: warnings = %q, want gradient masking", test.norm, fraction, warnings)
				}
			}
		}
		return s.Err()
	})
}

// The gradient is neither zero nor non-finite, but points away from the boundary, so only Square makes progress.
// The classes before and after the label saturate at its logit, on opposite sides of the image. Only the first tie is a misclassification.
func TestFastKeepsATieThatFools(t *testing.T) {
	const images = 20
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		b := newLinearModel(3, images, 1, 8, 8).batch(s)
		b.X = s.Offset(s.Scale(b.X, 0), .5)
		b.Labels = slices.Repeat([]int64{1}, images)
		weights := ops.From(s, slices.Repeat([]float32{1, 0, -1}, 64), 64, 3)
		bias := ops.From(s, []float32{-.2, 0, -.1}, 1, 3)
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			logits := s.MatMul(s.Reshape(s.Offset(x, -.5), -1, 64), weights)
			return s.Clamp(s.Add(logits, bias), -100, 0)
		}}

		for norm, eps := range map[attack.Norm]float64{attack.Linf: .01, attack.L2: .1, attack.L1: .6} {
			d, _ := diagnose(t, s, v, b, defaultCase(t, "fast", norm, eps))
			if d.CorrectAttacked != 0 {
				t.Errorf("%s: %d of %d images resist, want 0", norm, d.CorrectAttacked, images)
			}
		}
		return s.Err()
	})
}

func TestFastWarnsOfMisleadingGradients(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 20, 1, 8, 8)
		honest := m.net(s, 1)
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			var twice torch.Tensor
			s.NoGrad(func() { twice = s.Scale(x, 2) })
			return honest.Forward(s, s.Sub(twice, x))
		}}
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			_, warnings := diagnose(t, s, v, m.batch(s), defaultCase(t, "fast", norm, m.radius(norm, 10)))
			if !strings.Contains(warnings, "gradient masking") {
				t.Errorf("%s: warnings = %q, want gradient masking", norm, warnings)
			}
		}
		return s.Err()
	})
}

// A network may ignore a part of the image, as after a crop. It must not use a part that has no gradient.
func TestFastWarnsOfPartialMasking(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 20, 1, 8, 8)
		honest := m.net(s, 1)
		for _, weight := range []float64{0, 1} {
			v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
				isTop := ops.From(s, slices.Concat(slices.Repeat([]float32{1}, 16), make([]float32, 48)), 1, 1, 8, 8)
				top := s.Mul(x, isTop)
				return honest.Forward(s, s.Add(s.Sub(x, top), s.Scale(s.Call("detach", top), weight)))
			}}
			for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
				_, warnings := diagnose(t, s, v, m.batch(s), defaultCase(t, "fast", norm, 1e-3))
				if got, want := strings.Contains(warnings, "gradient masking"), weight > 0; got != want {
					t.Errorf("%s, weight %g: warnings = %q, want gradient masking: %t", norm, weight, warnings, want)
				}
			}
		}
		return s.Err()
	})
}

// On a flat image, a max pool gives its gradient to only one of four equal values.
func TestFastAcceptsTiesInPooling(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 20, 1, 8, 8)
		honest := m.net(s, 1)
		b := m.batch(s)
		images := b.X
		b.X = s.Zeros(ops.Float32, 20, 1, 16, 16)
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			return honest.Forward(s, s.Add(s.MaxPool2d(x, 2, 2, 0), s.Narrow(images, 0, 0, 1)))
		}}
		b.Labels = slices.Repeat(b.Labels[:1], 20)
		if _, warnings := diagnose(t, s, v, b, defaultCase(t, "fast", attack.Linf, 1e-3)); strings.Contains(warnings, "gradient masking") {
			t.Errorf("got the warnings %q", warnings)
		}
		return s.Err()
	})
}

// Ascent spends all of eps on the first value, which adds 1 to the gap. Every eighth value adds 2.5, but has no
// gradient below 0.5. Ordinary networks have such local optima in l1, so they are no sign of gradient masking.
func TestFastLeavesLocalOptimaInL1WithoutAWarning(t *testing.T) {
	const (
		images = 20
		values = 256
	)
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		b := newLinearModel(2, images, 1, 16, 16).batch(s)
		b.X = s.Scale(b.X, 0)
		clear(b.Labels)

		// Both are [values 2], and raise only the logit of class 1.
		slopes := make([]float32, 2*values)
		slopes[1] = 1
		slopesAbove := make([]float32, 2*values)
		for i := 7; i < values; i += 8 {
			slopesAbove[2*i+1] = 5
		}
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			x = s.Reshape(x, -1, values)
			linear := s.MatMul(x, ops.From(s, slopes, values, 2))
			above := s.MatMul(s.ReLU(s.Offset(x, -.5)), ops.From(s, slopesAbove, values, 2))
			return s.Add(s.Add(linear, above), ops.From(s, []float32{1.03, 0}, 1, 2))
		}}

		d, warnings := diagnose(t, s, v, b, defaultCase(t, "fast", attack.L1, 1))
		if d.CorrectAttacked != 0 {
			t.Errorf("%d images resist, want 0", d.CorrectAttacked)
		}
		if warnings != "" {
			t.Errorf("warnings = %q, want none", warnings)
		}
		return s.Err()
	})
}
