package report

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
	"mp/run/result"
)

const (
	axis    = "steps are drawn by update, all else by epoch"
	byEpoch = "the epoch's is shown"
	detail  = "the web page and TensorBoard have it"
)

func TestAReportHasEveryField(t *testing.T) {
	dir := copyTestRun(t)
	// The evaluation has too few classes for top-5 accuracy to be shown.
	if err := os.Remove(filepath.Join(dir, "report", result.EvaluationFile)); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "metrics.jsonl")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	kept := map[metrics.Kind][]byte{} // the log without the events of each kind, which the test event replaces
	for _, kind := range []metrics.Kind{metrics.KindStep, metrics.KindEpoch, metrics.KindValidation} {
		for line := range bytes.Lines(text) {
			if !bytes.Contains(line, []byte(`"kind":"`+kind+`"`)) {
				kept[kind] = append(kept[kind], line...)
			}
		}
	}
	metricstest.Run(t, func(t *testing.T, e metrics.Event) string {
		line, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, append(append(bytes.Clone(kept[e.Kind]), line...), '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
		return htmlOf(t, documentOf(t, dir))
	}, map[string]string{
		"step.epochs": axis, "step.step": axis, "step.steps": axis, "epoch.epochs": axis, "epoch.update": axis, "validation.update": axis,
		"step.top1": byEpoch, "step.top5": byEpoch, "step.images_per_second": byEpoch, "step.eta_seconds": "the run has ended",
		"step.loss_scale": detail, "step.gradient_norm": detail,
		"validation.images_per_second": detail, "validation.seconds": detail,
		"validation.robust.loss": detail, "validation.robust.top5": detail,
		"validation.robust.clean_top1": "it is in the comparison with a run without adversarial training",
	})
}

func TestAReportNamesGaps(t *testing.T) {
	dir := copyTestRun(t)
	if html := htmlOf(t, documentOf(t, dir)); strings.Contains(html, "are missing from") {
		t.Error("a complete run has gaps")
	}
	path := filepath.Join(dir, "metrics.jsonl")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, regexp.MustCompile(`.*"epoch":1,.*\n`).ReplaceAll(text, nil), 0o644); err != nil {
		t.Fatal(err)
	}
	if want := "The metrics of epoch 1 are missing from"; !strings.Contains(htmlOf(t, documentOf(t, dir)), want) {
		t.Errorf("the report lacks %q", want)
	}
}
