package web

import (
	"encoding/json"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

const (
	byUpdate = "curves are drawn by update"
	atNow    = "the page shows the newest step's only"
)

func TestThePageHasEveryField(t *testing.T) {
	metricstest.Run(t, func(t *testing.T, e metrics.Event) string {
		b := newLoadedRun("r")
		b.apply(e)
		text, err := json.Marshal([]any{b.downsampleSteps(maxPoints), b.history.Epochs(), b.history.Validations()})
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}, map[string]string{
		"step.epoch": byUpdate, "step.epochs": byUpdate, "step.step": byUpdate, "step.steps": byUpdate,
		"step.memory_bytes": atNow, "step.eta_seconds": atNow,
	})
}
