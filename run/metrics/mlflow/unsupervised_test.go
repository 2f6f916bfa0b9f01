package mlflow

import (
	"testing"

	"mp/run/metrics"
)

func TestUnsupervisedRunSendsNoAccuracy(t *testing.T) {
	var b batch
	b.add(metrics.Event{Validation: &metrics.Validation{Loss: 2}}, &metrics.UpdateOffset{}, true)
	if len(b.metrics) != 1 || b.metrics[0].Key != "val/loss" {
		t.Errorf("got the metrics %v, want only val/loss", b.metrics)
	}
}
