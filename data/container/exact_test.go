package container

import "testing"

func TestOnlyValuesBetweenLevelsAreRounded(t *testing.T) {
	for level := range 256 {
		for name, c := range map[string]struct{ value, factor float64 }{
			"float32": {value: float64(float32(level) / 255), factor: 255},
			"float64": {value: float64(level) / 255, factor: 255},
			"bytes":   {value: float64(level), factor: 1},
		} {
			if got := measureRounding(c.value, c.factor); got != 0 {
				t.Errorf("level %d as %s: rounding = %g, want 0", level, name, got)
			}
		}
	}
	if got := measureRounding(7.25, 1); got != 0.25 {
		t.Errorf("rounding of 7.25 = %g, want 0.25", got)
	}
}
