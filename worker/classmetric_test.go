package worker

import (
	"reflect"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// The class metric is part of the state: replicas agree on it through faults and across a resume.
func TestClassMetricSurvivesFaults(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), plateauJob(t)
	s.BestMetric = job.MetricMacroF1
	alone := newStandaloneWorker(t, s, t.TempDir(), p, discardSink{})
	result, err := alone.Run(t.Context())
	want := alone.engine.replica.State.History.Ledger
	if err != nil || result.Epochs != 3 || !(*want[0].Validation.MacroF1 > 0) {
		t.Fatalf("got %v after %d epochs; want an early stop after 3, by a positive macro F1", err, result.Epochs)
	}

	c := newTestCluster(t, s, p)
	c.add(onceAt(1, moment{"after", 4}, func(*testWorker) {
		c.add(nil)
		c.join()
	}))
	c.add(onceAt(2, moment{"validated", 12}, c.kill))
	c.join()
	c.checkResult(result)
	for _, h := range c.workers {
		if r := h.engine.replica; !h.dead && !reflect.DeepEqual(r.State.History.Ledger, want) {
			t.Errorf("worker %d has the ledger %+v, want %+v", h.id, r.State.History.Ledger, want)
		}
	}

	dir, first := t.TempDir(), s
	first.Epochs = 1
	if _, err := runJob(t, first, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	if got, err := runJob(t, withResume(s, dir), dir, p, 0); err != nil || got.BestEpoch != 1 || got.Epochs != 3 {
		t.Errorf("resumed: %v, best epoch %d of %d; want 1 of 3", err, got.BestEpoch, got.Epochs)
	}
}
