package localcluster

import (
	"strings"
	"testing"

	"mp/run/metrics"
)

func TestSingleWorkerStillShowsFaultsAndPauses(t *testing.T) {
	for want, e := range map[string]metrics.Event{
		"worker 1 is stuck\n":                {View: &metrics.View{Warning: true, Reason: "worker 1 is stuck; its 1 shard moved to worker 1"}},
		"a; waiting 4 s":                     {View: &metrics.View{Waiting: "state", Reason: "a; waiting 4 s"}},
		"the run is paused":                  {Message: &metrics.Message{Topic: "drain", JobState: "paused", Text: "job-1 is drained"}},
		"the run failed: runs/job-2 is full": {Message: &metrics.Message{Topic: "job", Warning: true, Text: "job-1 failed: runs/job-2 is full"}},
		"faults       2 faults survived":     {Summary: &metrics.Summary{Goodput: &metrics.GoodputReport{Faults: 2, StepSeconds: 1}}},
	} {
		t.Run(want, func(t *testing.T) {
			var out strings.Builder
			console := metrics.NewConsole(metrics.ConsoleConfig{Out: &out})
			singleWorkerFilter{next: console, isStopping: func() bool { return false }}.Emit(e)
			if !strings.Contains(out.String(), want) {
				t.Errorf("got %q", &out)
			}
		})
	}
}
