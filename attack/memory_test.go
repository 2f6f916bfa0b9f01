package attack_test

import (
	"testing"

	"mp/attack"
	"mp/attack/attacktest"
	"mp/ops"
)

// An iterate that is computed from a loss must not keep the autograd graph of all earlier steps.
func TestMemoryDoesNotGrowWithSteps(t *testing.T) {
	attacktest.WithDevice(t, func(s *ops.Scope) error {
		m := newLinearModel(2, 4, 3, 16, 16)
		v := m.net(s, 1)
		b := m.batch(s)
		measurePeak := func(c attacktest.Case, steps int) int64 {
			scope := s.Child()
			defer scope.Close()
			c.Options.Steps = steps

			ops.ResetPeak()
			before := ops.HostMemory().Used
			mustPerturb(t, scope, v, b, c)
			return ops.HostMemory().Peak - before
		}

		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			for _, c := range gradientAttacks(t, norm, 1e-5) {
				if c.Name == "autoattack" { // its parts are in the list
					continue
				}
				short := measurePeak(c, 10)
				if long := measurePeak(c, 20); long > short*3/2 {
					t.Errorf("%s in %s: 20 steps take %d bytes, want about the %d of 10 steps", c.Name, norm, long, short)
				}
			}
		}
		return s.Err()
	})
}
