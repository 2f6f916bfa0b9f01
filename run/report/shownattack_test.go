package report

import (
	"testing"

	"mp/run/result"
	"mp/run/stored"
)

func TestDefaultStepSizeIsNotShownAsZero(t *testing.T) {
	for size, want := range map[string]string{"0": "", "0.5": "step size 0.5"} {
		var a result.Attack
		a.Settings = result.Settings{"step_size": []byte(size)}
		if got := formatSettings((&Run{source: &stored.Run{}}).showAttack(a, result.Record{}).Settings); got != want {
			t.Errorf("step_size %s: got %q, want %q", size, got, want)
		}
	}
}
