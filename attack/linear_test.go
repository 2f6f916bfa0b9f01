package attack_test

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
	"mp/test/testenv"
)

// linearModel is a seeded linear classifier with images that it classifies correctly. Its exact robust accuracy is known.
type linearModel struct {
	shape   []int64     // of the batch
	weights [][]float64 // [K D], applied to x - 0.5
	images  [][]float64 // [N D]
	labels  []int64
}

func newLinearModel(classes int, shape ...int64) linearModel {
	m, rng := linearModel{shape: shape}, rand.New(rand.NewPCG(uint64(classes), 1))
	fill := func(rows int, value func() float64) (out [][]float64) {
		for range rows {
			row := make([]float64, ops.Numel(shape[1:]))
			for i := range row {
				row[i] = float64(float32(value()))
			}
			out = append(out, row)
		}
		return out
	}
	m.weights = fill(classes, func() float64 { return rng.NormFloat64() / 4 })
	m.images = fill(int(shape[0]), func() float64 { return min(max(1.1*rng.Float64()-.05, 0), 1) }) // some values at 0 and 1
	for _, x := range m.images {
		z := m.logits(x)
		m.labels = append(m.labels, int64(slices.Index(z, slices.Max(z))))
	}
	return m
}

func (m linearModel) logits(x []float64) []float64 {
	z := make([]float64, len(m.weights))
	for k, w := range m.weights {
		for i := range w {
			z[k] += w[i] * (x[i] - .5)
		}
	}
	return z
}

// net returns the model in float32, with its logits multiplied by scale.
func (m linearModel) net(s *ops.Scope, scale float64) *attack.Net {
	w := s.To(ops.From(s, slices.Concat(m.weights...), int64(len(m.weights)), int64(len(m.weights[0]))), ops.Float32)
	w = s.Permute(s.Scale(w, scale), 1, 0)
	return &attack.Net{Forward: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.MatMul(s.Reshape(s.Offset(x, -.5), -1, int64(len(m.weights[0]))), w)
	}}
}

func (m linearModel) batch(s *ops.Scope) attack.Batch {
	ids := make([]int32, len(m.labels))
	for i := range ids {
		ids[i] = int32(i)
	}
	x := s.To(ops.From(s, slices.Concat(m.images...), m.shape...), ops.Float32)
	return attack.Batch{X: x, Labels: m.labels, Keys: attack.Keys(1, 0, ids)}
}

// distance is the norm of the smallest perturbation within [0, 1] that raises class k's logit of image i to that of its label.
func (m linearModel) distance(norm attack.Norm, i, k int) float64 {
	type value struct{ slope, room float64 }
	x, y := m.images[i], m.labels[i]
	z := m.logits(x)
	need := z[y] - z[k]
	values := make([]value, len(x))
	for j := range x {
		values[j] = value{m.weights[y][j] - m.weights[k][j], x[j]}
		if values[j].slope < 0 {
			values[j] = value{-values[j].slope, 1 - x[j]}
		}
	}
	if norm == attack.L1 { // greedy: the largest slopes first, each up to its bound
		slices.SortFunc(values, func(a, b value) int { return cmp.Compare(b.slope, a.slope) })
		sum := 0.
		for _, v := range values {
			move := min(v.room, max(need, 0)/v.slope)
			sum, need = sum+move, need-move*v.slope
		}
		return sum
	}
	var size float64
	for lo, hi := 0., 1e3; hi-lo > 1e-9; { // bisect on t: each value moves by t in linf and by t slope in l2, up to its bound
		t, gain, squares := (lo+hi)/2, 0., 0.
		for _, v := range values {
			move := min(t, v.room)
			if norm == attack.L2 {
				move = min(t*v.slope, v.room)
			}
			gain, squares = gain+move*v.slope, squares+move*move
		}
		if size = t; norm == attack.L2 {
			size = math.Sqrt(squares)
		}
		if gain < need {
			lo = t
		} else {
			hi = t
		}
	}
	return size
}

// radius returns an eps at which the number of images that cannot be fooled is exactly robust.
func (m linearModel) radius(norm attack.Norm, robust int) float64 {
	nearest := slices.Repeat([]float64{math.Inf(1)}, len(m.images))
	for i := range nearest {
		for k := range m.weights {
			if int64(k) != m.labels[i] {
				nearest[i] = min(nearest[i], m.distance(norm, i, k))
			}
		}
	}
	slices.Sort(nearest)
	return (nearest[len(nearest)-robust-1] + nearest[len(nearest)-robust]) / 2
}

// diagnose attacks a batch and returns the diagnostics and all warnings.
func diagnose(t *testing.T, s *ops.Scope, v attack.Victim, b attack.Batch, c attacktest.Case) (attack.Diagnostics, string) {
	t.Helper()
	s = s.Child()
	defer s.Close()
	a, err := attack.New(c.Name, c.Options)
	if err != nil {
		t.Fatal(err)
	}
	trial := attack.Trial{Name: c.Name, Options: c.Options, Batch: b, Victim: v}
	if trial.Result, err = a.Perturb(context.Background(), s, v, b); err != nil {
		t.Fatalf("%s: %v", c.Name, err)
	}
	s.NoGrad(func() { trial.Clean, trial.Attacked = v.Logits(s, b.X), v.Logits(s, trial.Result.X) })
	d, err := attack.Diagnose(context.Background(), s, trial)
	if err != nil {
		t.Fatalf("%s: %v", c.Name, err)
	}
	return d, strings.Join(append(c.Options.Warnings(c.Name), d.Warnings(strconv.Itoa)...), "\n")
}

// gradientAttacks returns the white-box attacks that support norm, with default options but few
// steps.
func gradientAttacks(t *testing.T, norm attack.Norm, eps float64) []attacktest.Case {
	t.Helper()
	var out []attacktest.Case
	for _, name := range attack.Names() {
		o, err := attack.Defaults(name)
		if err != nil {
			t.Fatal(err)
		}
		o = o.WithEps(name, eps)
		o.Norm, o.Steps = norm, min(o.Steps, 10)
		switch name {
		case "cw":
			o.Steps, o.StepSize, o.Restarts = 30, .02, 3
		case "autoattack": // Square takes fifty queries for each step
			o.Steps = 3
		}
		// The course attack targets the least likely class and uses other units.
		if _, err := attack.New(name, o); err == nil && name != "square" && name != "course" {
			out = append(out, attacktest.Case{Name: name, Options: o})
		}
	}
	return out
}

// On linear models, every gradient attack must approach the exact robust accuracy or warn, for any
// norm, number of classes and logit scale. Attacks that try every class must approach it without a
// warning; with two classes, so must all standard attacks.
func TestAttacksReachTheExactRobustAccuracyOrWarn(t *testing.T) {
	testenv.Long(t)
	const images, robust, slack = 40, 12, 3
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		for _, classes := range []int{2, 3, 4, 10} {
			m := newLinearModel(classes, images, 1, 8, 8)
			b := m.batch(s)
			for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
				eps := m.radius(norm, robust)
				for _, scale := range []float64{.01, 1, 30, 1000} {
					for _, c := range gradientAttacks(t, norm, eps) {
						d, warnings := diagnose(t, s, m.net(s, scale), b, c)
						summary := fmt.Sprintf("%s in %s, %d classes, logits times %g: %d images resist, want %d",
							c.Name, norm, classes, scale, d.CorrectAttacked, robust)
						triesAllClasses := slices.Contains([]string{"apgd-t", "fab-t", "deepfool", "autoattack", "fast"}, c.Name)
						standard := slices.Contains([]string{"fgsm", "bim", "pgd", "mifgsm", "eotpgd", "apgd-ce", "apgd-dlr", "cw"}, c.Name)
						strong := triesAllClasses || classes == 2 && standard
						switch near := d.CorrectAttacked <= robust+slack; {
						case d.CorrectAttacked < robust && !attack.ExceedsEps(c.Name):
							t.Errorf("%s: the perturbations must exceed eps", summary)
						case strong && (!near || warnings != ""):
							t.Errorf("%s; warnings: %q", summary, warnings)
						case !near && warnings == "":
							t.Errorf("%s, and there is no warning", summary)
						}
					}
				}
			}
		}
		return s.Err()
	})
}

// Very small and very large logits must not weaken an attack, as a constant added to a gradient or
// a loss would.
func TestAttacksIgnoreExtremeLogitScales(t *testing.T) {
	const robust = 4
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 12, 3, 4, 4)
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			for _, c := range gradientAttacks(t, norm, m.radius(norm, robust)) {
				// these rank iterates by a cross-entropy that rounds to log 2
				if c.Name == "autoattack" || c.Name == "apgd-ce" && norm == attack.L1 {
					continue
				}
				want, _ := diagnose(t, s, m.net(s, 1), m.batch(s), c)
				for _, scale := range []float64{0x1p-90, 0x1p90} {
					if got, _ := diagnose(t, s, m.net(s, scale), m.batch(s), c); got.CorrectAttacked > want.CorrectAttacked {
						t.Errorf("%s in %s: %d images resist with logits times %g, want at most %d",
							c.Name, norm, got.CorrectAttacked, scale, want.CorrectAttacked)
					}
				}
			}
		}
		return s.Err()
	})
}

// With three classes, the published targeted DLR towards the least likely class is the constant -1.
func TestTargetedDLRWithFewClasses(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		for classes := 2; classes <= 4; classes++ {
			m := newLinearModel(classes, 12, 1, 8, 8)
			for _, name := range []string{"apgd-dlr", "pgd"} {
				o := attack.Options{Eps: .4, Steps: 20, Loss: attack.DLR, Goal: attack.LeastLikely}
				d, warnings := diagnose(t, s, m.net(s, 1), m.batch(s), attacktest.Case{Name: name, Options: o})
				if d.CorrectAttacked > 0 || warnings != "" {
					t.Errorf("%s, %d classes: %d images resist; warnings: %q", name, classes, d.CorrectAttacked, warnings)
				}
			}
		}
		return s.Err()
	})
}
