package attack_test

import (
	"context"
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

type forward = func(s *ops.Scope, x torch.Tensor) torch.Tensor

// Every gradient attack must report non-finite and zero gradients.
func TestBrokenGradientsAreReported(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(4, 8, 1, 4, 4)
		plain := m.net(s, 1).Forward
		// These terms are 0, so they change the gradient but not the image.
		root := func(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.Sqrt(s.Sub(x, s.Call("detach", x))) }
		for what, c := range map[string]struct {
			f    forward
			want string
		}{
			"NaN": {func(s *ops.Scope, x torch.Tensor) torch.Tensor {
				return plain(s, s.Add(x, s.Sqrt(s.Scale(x, 0))))
			}, "non-finite gradients: the input gradient of 8 of 8"},
			"Inf": {func(s *ops.Scope, x torch.Tensor) torch.Tensor {
				return plain(s, s.Add(x, root(s, x)))
			}, "non-finite gradients: the input gradient of 8 of 8"},
			"zero": {func(s *ops.Scope, x torch.Tensor) torch.Tensor {
				return plain(s, s.Add(s.Call("detach", x), s.Scale(x, 0)))
			}, "zero gradients: the input gradient of 8 of 8"},
		} {
			for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
				for _, a := range gradientAttacks(t, norm, 1e-4) {
					a.Options.Steps = min(a.Options.Steps, 2)
					if _, warnings := diagnose(t, s, &attack.Net{Forward: c.f}, m.batch(s), a); !strings.Contains(warnings, c.want) {
						t.Errorf("%s in %s with a %s gradient warns %q, want %q", a.Name, norm, what, warnings, c.want)
					}
				}
			}
			square := attacktest.Case{Name: "square", Options: attack.Options{Eps: .01, Steps: 5}}
			if _, warnings := diagnose(t, s, &attack.Net{Forward: c.f}, m.batch(s), square); warnings != "" {
				t.Errorf("square with a %s gradient warns %q", what, warnings)
			}
		}
		return s.Err()
	})
}

// A NaN in one pixel's gradient does not stop the attack on the others.
func TestAttacksUseTheFinitePartOfAGradient(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 8, 1, 8, 8)
		plain := m.net(s, 1).Forward
		offsets := slices.Repeat([]float32{1}, 64)
		offsets[0] = 0
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			at := ops.From(s, offsets, 1, 1, 8, 8)
			return plain(s, s.Add(x, s.Sub(s.Sqrt(s.Add(s.Scale(x, 0), at)), at)))
		}}
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			for _, a := range gradientAttacks(t, norm, 3*m.radius(norm, 1)) {
				d, _ := diagnose(t, s, v, m.batch(s), a)
				mustSucceed := a.Name != "tifgsm" && a.Name != "difgsm"
				if d.NonFinite == 0 || mustSucceed && d.CorrectAttacked > 1 {
					t.Errorf("%s in %s: %+v, want non-finite gradients and the images fooled", a.Name, norm, d)
				}
			}
		}
		return s.Err()
	})
}

func TestDiagnosticsOfNetworks(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		calls := uint64(0)
		random := func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			y := v.Forward(s, z)
			calls++
			return s.Add(y, s.Uniform(y, s.Keys(slices.Repeat([]uint64{calls}, int(y.Shape()[0])))))
		}
		stairs := func(s *ops.Scope, z torch.Tensor) torch.Tensor { return v.Forward(s, staircase(s, z)) }
		for _, c := range []struct {
			attack string
			f      forward
			want   string // empty: no warning
		}{
			{"autoattack", v.Forward, ""},
			{"pgd", func(s *ops.Scope, z torch.Tensor) torch.Tensor { return s.Scale(v.Forward(s, z), 1e6) }, ""},
			{"autoattack", random, "randomised network"},
			{"square", random, "randomised network"},
			{"pgd", func(s *ops.Scope, z torch.Tensor) torch.Tensor { return s.Softmax(v.Forward(s, z), 1) }, "outputs are probabilities"},
			{"pgd", func(s *ops.Scope, z torch.Tensor) torch.Tensor { return s.LogSoftmax(v.Forward(s, z), 1) }, ""},
			{"autoattack", stairs, "zero gradients"},
			{"autoattack", stairs, "gradient masking"},
			{"bim", stairs, "no perturbation"},
		} {
			a := attacktest.Case{Name: c.attack, Options: attack.Options{Eps: .05, Steps: 4, Classes: 2, EarlyStop: true}}
			_, got := diagnose(t, s, &attack.Net{Mean: v.Mean, Std: v.Std, Forward: c.f}, b, a)
			if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
				t.Errorf("%s warns %q, want %q", c.attack, got, c.want)
			}
		}
	})
}

// A network that is robust within eps must not cause a warning.
func TestRobustNetworkRaisesNoWarning(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(3, 12, 1, 16, 16)
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			for _, a := range gradientAttacks(t, norm, 1e-5) {
				if d, warnings := diagnose(t, s, m.net(s, 100), m.batch(s), a); warnings != "" || d.CorrectAttacked != 12 {
					t.Errorf("%s in %s: %d of 12 images resist; warnings: %q", a.Name, norm, d.CorrectAttacked, warnings)
				}
			}
		}
		return s.Err()
	})
}

// With a negated gradient, the attack corrects misclassified images.
func TestAttackedAccuracyAboveClean(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 8, 1, 4, 4)
		m.labels[0] = 1 - m.labels[0]
		plain := m.net(s, 1).Forward
		v := &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			return plain(s, s.Sub(s.Scale(s.Call("detach", x), 2), x))
		}}
		fgsm := attacktest.Case{Name: "fgsm", Options: attack.Options{Eps: .5, Steps: 1}}
		if _, got := diagnose(t, s, v, m.batch(s), fgsm); !strings.Contains(got, "above clean accuracy: 8 of 8") {
			t.Errorf("warnings: %q", got)
		}
		// An attack that targets the true class is expected to raise the accuracy.
		b := m.batch(s)
		b.Targets, fgsm.Options.Goal = b.Labels, attack.Targeted
		if _, got := diagnose(t, s, m.net(s, 1), b, fgsm); got != "" {
			t.Errorf("towards the labels: %q", got)
		}
		return s.Err()
	})
}

func TestConstantPredictions(t *testing.T) {
	for _, c := range []struct {
		name               string
		predicted, labeled map[int]int
		want               bool
	}{
		{"collapsed to the majority", map[int]int{0: 10}, map[int]int{0: 7, 1: 3}, true},
		{"all but a few", map[int]int{3: 990, 1: 10}, map[int]int{3: 100, 1: 900}, true},
		{"right on imbalanced data", map[int]int{0: 990, 1: 10}, map[int]int{0: 990, 1: 10}, false},
		{"images of one class", map[int]int{0: 10}, map[int]int{0: 10}, false},
		{"one mistake in two images", map[int]int{0: 2}, map[int]int{0: 1, 1: 1}, false},
	} {
		d := attack.Diagnostics{Predicted: c.predicted, Labeled: c.labeled}
		for _, n := range c.labeled {
			d.Images += n
		}
		if got := d.Warnings(strconv.Itoa); (len(got) > 0) != c.want {
			t.Errorf("%s: warnings %q", c.name, got)
		}
	}
}

// The diagnostics of single images, after a JSON round trip, sum to those of the batch.
func TestDiagnosticsAreAdditive(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		stairs := &attack.Net{Mean: v.Mean, Std: v.Std, Forward: func(s *ops.Scope, z torch.Tensor) torch.Tensor {
			return s.Softmax(v.Forward(s, staircase(s, z)), 1)
		}}
		c := attacktest.Case{Name: "bim", Options: attack.Options{Eps: .05, Steps: 2}}
		want, _ := diagnose(t, s, stairs, b, c)
		var sum attack.Diagnostics
		for i := range b.Labels {
			single := attack.Batch{X: s.Narrow(b.X, 0, int64(i), 1), Labels: b.Labels[i : i+1], Keys: b.Keys[i : i+1]}
			one, _ := diagnose(t, s, stairs, single, c)
			var sent attack.Diagnostics
			if text, err := json.Marshal(one); err != nil || json.Unmarshal(text, &sent) != nil {
				t.Fatal(err)
			}
			sum.Add(sent)
			sum.Add(attack.Diagnostics{})
		}
		if !reflect.DeepEqual(sum, want) || want.Unperturbed == 0 || !want.Probabilities {
			t.Errorf("got %+v, want %+v", sum, want)
		}
	})
}

func TestWarnsIfStepsCannotReachEps(t *testing.T) {
	for _, name := range attack.Names() {
		o, err := attack.Defaults(name)
		if err != nil {
			t.Fatal(err)
		}
		if got := o.Warnings(name); got != nil {
			t.Errorf("%s at its defaults warns %q", name, got)
		}
	}

	stepping := []string{"course", "fgsm-rs", "nfgsm", "bim", "pgd", "mifgsm", "difgsm", "tifgsm", "eotpgd"}
	others := []string{"fgsm", "rfgsm", "cw", "deepfool", "apgd-ce", "apgd-dlr", "apgd-t", "fab-t", "square", "autoattack", "fast"}
	for _, name := range slices.Concat(stepping, others) {
		o, err := attack.Defaults(name)
		if err != nil {
			t.Fatal(err)
		}
		o.StepSize = o.Eps / float64(o.Steps) / 2
		if got := strings.Join(o.Warnings(name), ""); strings.Contains(got, "only 50 % of eps") != slices.Contains(stepping, name) {
			t.Errorf("%s with half the steps it needs warns %q", name, got)
		}
	}
}

func TestNaNLogitsAreAnError(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		c := s.Child() // FreeExcept, unlike Close, does not pass the expected error to s
		defer c.FreeExcept()
		clean := v.Logits(c, b.X)
		trial := attack.Trial{Name: "fgsm", Batch: b, Result: attack.Result{X: b.X}, Clean: clean, Attacked: c.Scale(clean, math.NaN())}
		if _, err := attack.Diagnose(context.Background(), c, trial); err == nil || !strings.Contains(err.Error(), "NaN") {
			t.Errorf("got error %v, want one about NaN", err)
		}
	})
}
