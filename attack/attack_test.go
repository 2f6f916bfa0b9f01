package attack_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

// allCases returns a cheap configuration of every attack, for each norm and goal that it supports.
func allCases(t *testing.T) []attacktest.Case {
	t.Helper()
	var out []attacktest.Case
	for _, name := range attack.Names() {
		o, err := attack.Defaults(name)
		if err != nil {
			t.Fatal(err)
		}
		o.Steps = min(o.Steps, 8)
		if name == "square" {
			o.Steps = 40
		}
		if name == "cw" {
			o.Steps, o.StepSize, o.Restarts = 20, .05, 3
		}
		if name == "autoattack" {
			o.Steps = 4
		}
		o.Classes = min(o.Classes, 3)
		if o.Norm == attack.L2 {
			o.Eps = 3
		} else if !attack.HasNormalizedEps(name) {
			o.Eps, o.StepSize = .1, o.StepSize*255/8*.1
		}
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			for _, goal := range []attack.Goal{attack.Untargeted, attack.LeastLikely, attack.Targeted} {
				if goal == attack.LeastLikely && name != "pgd" && name != "apgd-ce" { // the other attacks share this code path
					continue
				}
				if norm == attack.L1 && goal != attack.Untargeted { // targets are handled as in the other norms
					continue
				}
				c := attacktest.Case{Name: name, Options: o, Unclipped: name == "course"}
				c.Options.Norm, c.Options.Goal = norm, goal
				if norm != attack.Linf && o.Norm == attack.Linf {
					c.Options.Eps, c.Options.StepSize = 3, 0
				}
				if norm == attack.L1 {
					c.Options.Eps = 30
				}
				if attack.ExceedsEps(name) {
					c.MaxEpsMultiple = 3
				}
				if _, err := attack.New(name, c.Options); err == nil {
					out = append(out, c)
				}
			}
		}
	}
	return out
}

func TestConformance(t *testing.T) {
	for _, c := range allCases(t) {
		t.Run(c.Name+" "+c.Options.Norm.String()+" "+c.Options.Goal.String(), func(t *testing.T) { attacktest.Run(t, c) })
	}
}

// linearNet returns a network with a constant input gradient, for which the optimal attack is
// known.
func linearNet(weights []float64) *attack.Net {
	return &attack.Net{Forward: func(s *ops.Scope, z torch.Tensor) torch.Tensor {
		n := z.Shape()[0]
		w := s.To(ops.From(s, weights, int64(len(weights)), 1), z.Dtype())
		y := s.MatMul(s.Reshape(s.Contiguous(z), n, int64(len(weights))), w) // [N 1]
		zero := s.Scale(y, 0)
		up := s.To(ops.From(s, []float64{1, -1, 0, 0}, 1, 4), z.Dtype())
		return s.Offset(s.Mul(s.Add(y, zero), up), 0)
	}}
}

// On a linear network the optimum in l-infinity is a corner of the ball. Every attack must reach it
// exactly.
func TestLinfAttacksReachOptimumOnLinearNet(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		const n = 3 * 4 * 4
		weights, x := make([]float64, n), make([]float64, n)
		for i := range weights {
			weights[i], x[i] = math.Sin(float64(3*i+1)), .5+.5*math.Cos(float64(i))
		}
		for _, name := range []string{"fgsm", "bim", "pgd", "mifgsm", "eotpgd", "apgd-ce", "apgd-dlr"} {
			o, err := attack.Defaults(name)
			if err != nil {
				return err
			}
			o.Eps, o.StepSize, o.EarlyStop, o.Steps = .05, 0, false, 20
			if name == "apgd-dlr" { // its loss is constant on this network
				continue
			}
			a, err := attack.New(name, o)
			if err != nil {
				return err
			}
			b := attack.Batch{X: ops.From(s, x, 1, 3, 4, 4), Labels: []int64{0}, Keys: []uint64{5}}
			res, err := a.Perturb(context.Background(), s, linearNet(weights), b)
			if err != nil {
				return err
			}
			maxError := 0.0
			for i, v := range ops.Values[float64](s, res.X) {
				want := min(max(x[i]-.05*sign(weights[i]), 0), 1)
				maxError = max(maxError, math.Abs(v-want))
			}
			if !(maxError <= 1e-9) {
				t.Errorf("%s: distance from the optimal corner = %g, want 0", name, maxError)
			}
		}
		return s.Err()
	})
}

func sign(v float64) float64 {
	if v < 0 {
		return -1
	}
	return 1
}

// measureOutcome returns the number of misclassified samples and the mean cross-entropy.
func measureOutcome(s *ops.Scope, v attack.Victim, x torch.Tensor, labels []int64) (fooled int, loss float64) {
	s.NoGrad(func() {
		logits := v.Logits(s, x)
		loss = s.Item(s.CrossEntropy(logits, ops.From(s, labels, int64(len(labels))), 0, ops.ReduceMean))
		_, at := s.TopK(logits, 1)
		for i, k := range ops.Values[int64](s, at) {
			if k != labels[i] {
				fooled++
			}
		}
	})
	return fooled, loss
}

func mustPerturb(t *testing.T, s *ops.Scope, v attack.Victim, b attack.Batch, c attacktest.Case) torch.Tensor {
	t.Helper()
	a, err := attack.New(c.Name, c.Options)
	if err != nil {
		t.Fatal(err)
	}
	res, err := a.Perturb(context.Background(), s, v, b)
	if err != nil {
		t.Fatal(err)
	}
	return res.X
}

func withNetwork(t *testing.T, f func(s *ops.Scope, v *attack.Net, b attack.Batch)) {
	t.Helper()
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		n, err := attacktest.NewNetwork(s, ops.Float64)
		if err != nil {
			return err
		}
		defer n.Free()
		f(s, n.Net(0), n.Batch(s))
		return s.Err()
	})
}

// More restarts must not lower the loss, early stopping must not fool fewer samples, and APGD must
// match PGD.
func TestStrongerSettingsDoNotWeakenAttack(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		_, clean := measureOutcome(s, v, b.X, b.Labels)
		base := attack.Options{Eps: .02, Steps: 5, Start: attack.StartUniform}
		last := clean
		for _, restarts := range []int{1, 2, 4} {
			o := base
			o.Restarts = restarts
			_, loss := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: "pgd", Options: o}), b.Labels)
			if !(loss >= last) {
				t.Errorf("pgd with %d restarts: loss = %g, want at least %g as with fewer", restarts, loss, last)
			}
			last = loss
		}
		for _, name := range []string{"pgd", "bim"} {
			o := attack.Options{Eps: .01, Steps: 10}
			withoutEarlyStop, _ := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: name, Options: o}), b.Labels)
			o.EarlyStop = true
			withEarlyStop, _ := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: name, Options: o}), b.Labels)
			if withEarlyStop < withoutEarlyStop {
				t.Errorf("%s fools %d samples, but only %d with early stopping", name, withoutEarlyStop, withEarlyStop)
			}
		}
		apgd := attack.Options{Eps: .02, Steps: 30}
		_, loss := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: "apgd-ce", Options: apgd}), b.Labels)
		if !(loss >= .98*last) {
			t.Errorf("apgd-ce: loss = %g, want at least pgd's %g", loss, last)
		}
	})
}

// At these radii the network's margins are easy to overcome, so every attack must succeed.
func TestAttacksSucceedAtLargeEps(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		for _, c := range allCases(t) {
			leastLikely := c.Options.Goal == attack.LeastLikely
			if c.Name == "course" || c.Options.Goal != attack.Untargeted && !leastLikely {
				continue
			}
			if c.Options.StepSize > 0 && c.Name != "cw" {
				c.Options.StepSize = 0
			}
			c.Options.Steps = max(c.Options.Steps, 20)
			want := len(b.Labels) - 1
			if strings.Contains(c.Name, "fgsm") || c.Name == "square" {
				want = 4 // single-step, transfer and black-box attacks are weaker
			}
			if fooled, _ := measureOutcome(s, v, mustPerturb(t, s, v, b, c), b.Labels); fooled < want {
				t.Errorf("%s %s %s fools %d of %d samples, want %d", c.Name, c.Options.Norm, c.Options.Goal, fooled, len(b.Labels), want)
			}
		}
	})
}

// The course attack decreases the loss of the least confident class, and its Ascend variant
// increases it.
func TestCourseDirection(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		var lowest []int64
		s.NoGrad(func() {
			_, at := s.TopK(s.Scale(v.Logits(s, b.X), -1), 1)
			lowest = ops.Values[int64](s, at)
		})
		_, before := measureOutcome(s, v, b.X, lowest)
		o := attack.Options{Eps: .1, Steps: 10, StepSize: .01, FixedLabel: true}
		_, descended := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: "course", Options: o}), lowest)
		o.Ascend = true
		_, ascended := measureOutcome(s, v, mustPerturb(t, s, v, b, attacktest.Case{Name: "course", Options: o}), lowest)
		if !(descended < before && ascended > before) {
			t.Errorf("loss of the least confident class = %g before, %g after the attack (want less), %g with Ascend (want more)",
				before, descended, ascended)
		}
	})
}

func TestRandomStartDependsOnKeys(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		c := attacktest.Case{Name: "fgsm-rs", Options: attack.Options{Eps: .02, Steps: 1, StepSize: .005, Start: attack.StartUniform}}
		one := ops.Values[float64](s, mustPerturb(t, s, v, b, c))
		b.Keys = attack.Keys(1, 3, make([]int32, len(b.Labels)))
		two := ops.Values[float64](s, mustPerturb(t, s, v, b, c))
		same := 0
		for i := range one {
			if one[i] == two[i] {
				same++
			}
		}
		if same > len(one)*9/10 {
			t.Errorf("%d of %d values are equal with different keys", same, len(one))
		}
	})
}

// Transfer attacks need all steps, even for images that the victim misclassifies from the start or
// after a few steps.
func TestAllStepsRunWithoutEarlyStop(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		b.Labels[0] = (b.Labels[0] + 1) % 4 // misclassified before the attack
		for _, name := range []string{"pgd", "apgd-ce", "apgd-t", "square", "autoattack"} {
			o := attack.Options{Eps: .05, Steps: 10, Classes: 2, Start: attack.StartUniform, EarlyStop: true}
			if name == "square" {
				o.Steps = 60
			}
			early := mustPerturb(t, s, v, b, attacktest.Case{Name: name, Options: o})
			o.EarlyStop = false
			full := mustPerturb(t, s, v, b, attacktest.Case{Name: name, Options: o})
			fooledEarly, lossEarly := measureOutcome(s, v, early, b.Labels)
			fooled, loss := measureOutcome(s, v, full, b.Labels)
			lossTooLow := name != "apgd-t" && !(loss > 1.1*lossEarly) // apgd-t maximises another loss
			if lossTooLow || fooled < fooledEarly {
				t.Errorf("%s: all steps fool %d samples at loss %g; early stopping fools %d at loss %g",
					name, fooled, loss, fooledEarly, lossEarly)
			}
			size := 3 * int(b.X.Shape()[2]*b.X.Shape()[3])
			if slices.Equal(ops.Values[float64](s, full)[:size], ops.Values[float64](s, b.X)[:size]) {
				t.Errorf("%s did not perturb a misclassified image", name)
			}
		}
	})
}

// Even if the attack fails on the victim, its strongest image may transfer to another network.
func TestAutoAttackPerturbsEveryImageWithoutEarlyStop(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		o := attack.Options{Eps: 1e-5, Steps: 4, Classes: 2}
		x := mustPerturb(t, s, v, b, attacktest.Case{Name: "autoattack", Options: o})
		if fooled, _ := measureOutcome(s, v, x, b.Labels); fooled > len(b.Labels)/2 {
			t.Errorf("%d of %d samples are fooled within %g: too many for this test", fooled, len(b.Labels), o.Eps)
		}
		for i, distance := range ops.Values[float64](s, s.Largest(s.Abs(s.Sub(x, b.X)), 1, 2, 3)) {
			if distance == 0 {
				t.Errorf("sample %d was not perturbed", i)
			}
		}
	})
}

// The DLR loss divides by the third and fourth largest logits, but attacks must also work with two
// and three classes.
func TestFewClasses(t *testing.T) {
	withNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		for classes := int64(2); classes <= 3; classes++ {
			few := *v
			few.Forward = func(s *ops.Scope, z torch.Tensor) torch.Tensor { return s.Narrow(v.Forward(s, z), 1, 0, classes) }
			s.NoGrad(func() {
				_, at := s.TopK(few.Logits(s, b.X), 1)
				b.Labels = ops.Values[int64](s, at)
			})
			for _, name := range []string{"apgd-dlr", "apgd-t", "fab-t", "deepfool", "autoattack", "fast"} {
				o, err := attack.Defaults(name)
				if err != nil {
					t.Fatal(err)
				}
				o.Norm, o.Eps, o.Steps = attack.Linf, .1, 20
				x := mustPerturb(t, s, &few, b, attacktest.Case{Name: name, Options: o})
				if fooled, _ := measureOutcome(s, &few, x, b.Labels); fooled < len(b.Labels)-1 {
					t.Errorf("%s fools %d of %d samples of a network with %d classes", name, fooled, len(b.Labels), classes)
				}
			}
		}
	})
}

// staircase quantises z to steps of 0.4. It approximates the identity but has a zero gradient.
func staircase(s *ops.Scope, z torch.Tensor) torch.Tensor {
	zero := s.Scale(z, 0)
	out := zero
	for _, edge := range []float64{-1.6, -1.2, -.8, -.4, 0, .4, .8, 1.2, 1.6} {
		step := s.Scale(s.Sign(s.Offset(z, -edge)), .2)
		out = s.Add(out, step)
	}
	return out
}

func TestNewRejectsUnsupportedOptions(t *testing.T) {
	for _, c := range []struct {
		name string
		o    attack.Options
		want string
	}{
		{"pdg", attack.Options{}, "unknown attack"},
		{"course", attack.Options{Eps: .1, Steps: 1, Norm: attack.L2}, "norm l2 is not supported"},
		{"apgd-t", attack.Options{Eps: .1, Steps: 1, Goal: attack.Targeted}, "goal targeted is not supported"},
		{"pgd", attack.Options{Eps: .1, Steps: 1, Goal: attack.Targeted, Loss: attack.KL}, "cannot be targeted"},
	} {
		if _, err := attack.New(c.name, c.o); !errors.Is(err, attack.ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want one about %q", c.name, err, c.want)
		}
	}
}
