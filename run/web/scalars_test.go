package web

import (
	"encoding/json"
	"math"
	"testing"

	"mp/run/metrics"
)

func TestScalarsOfATrainingMethodHaveCharts(t *testing.T) {
	b := newLoadedRun("r")
	for i, scalars := range []metrics.Scalars{nil, {"<b>": 1}, {"kl": 1}, {"kl": 2}, {"kl": metrics.Value(math.NaN())}, {"kl": -4}} {
		b.apply(metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{Epoch: 1, Step: i + 1, Update: i + 1, Scalars: scalars}})
	}
	all := b.snapshot(clusterInfo{}, nil, "").Charts
	if added := all[len(charts()):]; len(added) != 1 || added[0].Name != "scalars.kl" {
		t.Errorf("got the charts %v, want one of kl", added)
	}
	if got, err := json.Marshal(b.downsampleSteps(3).Numbers["scalars.kl"]); err != nil || string(got) != "[null,1.5,-4]" {
		t.Errorf("got the column %s, %v; want [null,1.5,-4]", got, err)
	}
}
