package prometheus

import (
	"fmt"
	"strings"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

const (
	fromSteps = "mp_epoch, mp_update and mp_images_per_second are set from step events"
	constant  = "constant during a run"
)

func TestEveryFieldHasAGauge(t *testing.T) {
	metricstest.Run(t, func(t *testing.T, e metrics.Event) string {
		r := New("v1", Source{})
		r.Sink("job-1").Emit(e)
		families, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		var text strings.Builder
		for _, f := range families {
			if strings.HasPrefix(f.GetName(), "mp_") {
				for _, m := range f.GetMetric() {
					fmt.Fprintln(&text, f.GetName(), m.GetLabel(), m.GetGauge().GetValue(), m.GetCounter().GetValue(), m.GetHistogram().GetSampleSum())
				}
			}
		}
		return text.String()
	}, map[string]string{
		"epoch.epoch": fromSteps, "epoch.epochs": fromSteps, "epoch.update": fromSteps, "epoch.images_per_second": fromSteps,
		"validation.epoch": fromSteps, "validation.epochs": fromSteps, "validation.update": fromSteps,
		"step.step": fromSteps, "step.steps": fromSteps,
		"step.top1": "mp_accuracy_ratio has the value per epoch", "step.top5": "mp_accuracy_ratio has the value per epoch",
		"validation.images": constant, "validation.robust.images": constant,
		"validation.images_per_second": "equivalent to mp_validation_seconds",
		"validation.balanced_accuracy": "shown in TensorBoard and MLflow", "validation.macro_f1": "shown in TensorBoard and MLflow",
		"validation.robust.clean_top1": "shown in TensorBoard and on the web page",
	})
}
