package metrics_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

func TestTheTerminalShowsEveryField(t *testing.T) {
	metricstest.Run(t, func(_ *testing.T, e metrics.Event) string {
		var out bytes.Buffer
		metrics.NewConsole(metrics.ConsoleConfig{Out: &out, Level: metrics.Verbose}).Emit(e)
		return out.String()
	}, map[string]string{
		"step.update": "implied by epoch and step", "epoch.update": "implied by the epoch", "validation.update": "implied by the epoch",
		"step.top5": "no room in the row", "validation.images": "constant",
		"validation.robust.loss": "no room in the row", "validation.robust.top5": "no room in the row",
	})
}

// The web page looks up metrics in events by name.
func TestStepMetricNamesMatchJSON(t *testing.T) {
	s := metrics.Step{Epoch: 1, Epochs: 2, Step: 3, Steps: 4, Update: 5, Loss: 6, Top1: 7, Top5: 8, ImagesPerSecond: 9,
		LearningRate: 10, GradientNorm: 11, DataWait: 12, MemoryBytes: 13, ETASeconds: 14,
		LossScale: 15, SkippedSteps: 16}
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	fields := map[string]float64{}
	if err := json.Unmarshal(text, &fields); err != nil {
		t.Fatal(err)
	}
	for _, n := range metrics.StepMetrics() {
		if got, ok := fields[n.Name]; !ok || got != n.Value(s) {
			t.Errorf("%s is %v in JSON, and %v here", n.Name, got, n.Value(s))
		}
	}
}
