package report

import (
	"testing"

	"mp/run/result"
)

func TestDefaultStepSizeIsNotShownAsZero(t *testing.T) {
	for stored, want := range map[string]string{"0": "", "0.5": "step size 0.5"} {
		var a result.Attack
		a.Settings = result.Settings{"step_size": []byte(stored)}
		if got := formatSettings(new(Run).showAttack(a, result.Record{}).Settings); got != want {
			t.Errorf("step_size %s: got %q, want %q", stored, got, want)
		}
	}
}
