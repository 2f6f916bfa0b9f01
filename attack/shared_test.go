package attack_test

import (
	"context"
	"errors"
	"math"
	"testing"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

// A change that is learnt on images fools the network on them, within its limits.
func TestSharedChangeIsLearnt(t *testing.T) {
	onNetwork(t, func(s *ops.Scope, v *attack.Net, b attack.Batch) {
		side := int(b.X.Shape()[3])
		_, clean := outcome(s, v, b.X, b.Labels)
		x := ops.Values[float64](s, b.X)
		for kind, l := range map[string]attack.Learning{attack.Universal: {Eps: .2, Step: .02, Target: -1}, attack.Patch: {Eps: .25, Step: .1, Target: -1}} {
			c, err := attack.NewShared(kind, 3, side, l.Eps)
			if err != nil {
				t.Fatal(err)
			}
			for range 40 {
				if c, err = c.Learn(s, v, b, l); err != nil {
					t.Fatal(err)
				}
			}
			res, err := c.Perturb(context.Background(), s, v, b)
			if err != nil {
				t.Fatal(err)
			}
			if _, loss := outcome(s, v, res.X, b.Labels); !(loss > 1.5*clean) {
				t.Errorf("%s: the loss is %g, without the change %g", kind, loss, clean)
			}
			changed, most := 0, 0.
			for i, y := range ops.Values[float64](s, res.X) {
				if y < 0 || y > 1 {
					t.Fatalf("%s: a value of %g", kind, y)
				}
				if d := math.Abs(y - x[i]); d > 0 {
					changed, most = changed+1, max(most, d)
				}
			}
			if kind == attack.Universal && most > l.Eps+1e-6 {
				t.Errorf("a value changes by %g, want %g at most", most, l.Eps)
			}
			if whole := c.Side * c.Side * 3 * len(b.Labels); kind == attack.Patch && changed > whole {
				t.Errorf("%d values change, the patches have %d", changed, whole)
			}
		}
	})
}

// A universal perturbation is learnt on one-channel images and a network whose softmax saturates, and is refused for other channels.
func TestSharedPerturbationOfOneChannel(t *testing.T) {
	attacktest.Device(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 8, 1, 16, 16)
		v, b := m.net(s, 1e4), m.batch(s)
		for kind, l := range map[string]attack.Learning{attack.Universal: {Eps: .3, Step: .05, Target: -1}, attack.Patch: {Eps: .8, Step: .1, Target: -1}} {
			c, err := attack.NewShared(kind, 1, 16, l.Eps)
			for i := 0; i < 5 && err == nil; i++ {
				c, err = c.Learn(s, v, b, l)
			}
			if err != nil {
				return err
			}
			res, err := c.Perturb(context.Background(), s, v, b)
			if err != nil {
				return err
			}
			if fooled, _ := outcome(s, v, res.X, b.Labels); fooled == 0 {
				t.Errorf("%s fools no image", kind)
			}
			d := s.Child() // it fails, so it is tidied, not closed
			if _, err := c.Perturb(context.Background(), d, v, newLinearModel(2, 8, 3, 16, 16).batch(d)); !errors.Is(err, attack.ErrConfig) {
				t.Errorf("%s on three channels: %v", kind, err)
			}
			d.Tidy()
		}
		return s.Err()
	})
}
