package tensorboard

import (
	"fmt"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

const (
	axis     = "the x-axis is the update"
	constant = "constant during a run"
)

func TestEveryFieldHasACurve(t *testing.T) {
	metricstest.Run(t, func(t *testing.T, e metrics.Event) string {
		entries, err := (&Sink{}).entries(e)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(entries)
	}, map[string]string{
		"step.epoch": axis, "step.epochs": axis, "step.step": axis, "step.steps": axis,
		"epoch.epoch": axis, "epoch.epochs": axis, "validation.epoch": axis, "validation.epochs": axis,
		"step.top1": "plotted per epoch", "step.top5": "plotted per epoch", "step.eta_seconds": "only useful while training",
		"validation.images": constant, "validation.robust.images": constant, "validation.best": "the maximum of the curve",
	})
}
