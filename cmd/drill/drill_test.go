package drill

import (
	"strings"
	"testing"

	"mp/app/drill"
)

func TestOnlyComparedWeightsAreReportedAsDifferent(t *testing.T) {
	const weightsColumn = 7
	for want, result := range map[string]drill.Result{"-": {}, "DIFFERENT": {Steps: 520}, "same": {Steps: 520, BitIdentical: true}} {
		if got := summaryRow(result)[weightsColumn]; got != want {
			t.Errorf("%+v: got %q, want %q", result, got, want)
		}
	}
}

func TestSummaryRows(t *testing.T) {
	for _, c := range []struct {
		result drill.Result
		want   string
	}{
		{drill.Result{Drill: "kill", Passed: true, BitIdentical: true, Steps: 1200, Detect: 0.05, Recover: 1.5}, "0|kill|passed|0.05s|1.5s|1,200|0, 0|same|0.00s"},
		{drill.Result{Drill: "cut", Error: "hung"}, "0|cut|FAILED|-|-|-|-|-|0.00s"},
		{drill.Result{Drill: "loss", SkipReason: "no root"}, "0|loss|skipped|-|-|-|-|-|0.00s"},
	} {
		t.Run(c.result.Drill, func(t *testing.T) {
			if got := strings.Join(summaryRow(c.result), "|"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
