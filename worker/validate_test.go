package worker

import (
	"slices"
	"sync"
	"testing"
	"time"

	"mp/model/network"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
)

// historyOf returns the history of the recorded events.
func historyOf(sink *recordingSink) *metrics.History {
	var history metrics.History
	for _, e := range sink.events {
		history.Add(e)
	}
	return &history
}

func TestValidateEvery(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), testjob.WithHeldOut(t, job.WatchWarn)
	s.Model, s.ValSize, s.BatchSize, s.Shards = "resnet8", "32", 20, 2 // two updates per epoch
	want, dense := runRecorded(t, s, p)
	s.ValidateEvery = 2
	got, sparse := runRecorded(t, s, p)
	history := historyOf(sparse)

	t.Run("the weights do not change", func(t *testing.T) {
		if got.SHA256 != want.SHA256 {
			t.Errorf("weights %.8s, want %.8s", got.SHA256, want.SHA256)
		}
	})
	t.Run("multiples and the last epoch are validated", func(t *testing.T) {
		same := func(a, b metrics.Validation) bool {
			return a.Epoch == b.Epoch && a.Loss == b.Loss && a.Robust.Loss == b.Robust.Loss
		}
		if got, want := history.Validations(), historyOf(dense).Validations()[1:]; !slices.EqualFunc(got, want, same) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
	t.Run("a validated epoch is the best", func(t *testing.T) {
		if got.BestEpoch < 2 {
			t.Errorf("the best epoch is %d", got.BestEpoch)
		}
	})
	t.Run("the logs have no gap", func(t *testing.T) {
		if gaps := history.Coverage.Missing(3) + history.Coverage.Incomplete(); gaps != "" {
			t.Errorf("gaps: %s", gaps)
		}
	})
	t.Run("the writer dies at the end of a skipped epoch", func(t *testing.T) {
		c := newTestCluster(t, s, p)
		at := onceAt(1, moment{"validated", 2}, c.kill)
		c.add(at)
		c.add(at)
		c.join()
		if c.checkResult(got); len(c.views) < 2 {
			t.Errorf("no worker died; views: %v", c.views)
		}
	})
}

// validationSink forwards the validation events.
type validationSink chan metrics.Validation

func (s validationSink) Emit(e metrics.Event) {
	if e.Validation != nil {
		s <- *e.Validation
	}
}

func TestValidationTimeCoversBatchesBeforeAFault(t *testing.T) {
	t.Parallel()
	const batchDelay = time.Second
	spec, sink := testjob.Cheap(t), make(validationSink, 2)
	spec.Epochs, spec.ValBatch = 1, 1
	c := newTestCluster(t, spec, testjob.Images(t))
	c.sink = sink
	var peer *testWorker
	writer := c.add(onceAt(1, moment{"validate", 6}, func(*testWorker) { c.kill(peer) }))
	peer = c.add(nil)
	delayBatch := sync.OnceFunc(func() { time.Sleep(batchDelay) })
	writer.onProgress = func(h *testWorker) {
		c.mu.Lock()
		isValidating := h.status.Phase == mppb.Phase_VALIDATING
		c.mu.Unlock()
		if isValidating {
			delayBatch()
		}
	}
	c.join()
	c.outcome()
	if len(sink) != 1 {
		t.Fatalf("got %d validations, want 1", len(sink))
	}
	if got := (<-sink).Seconds; got < batchDelay.Seconds() {
		t.Errorf("the validation took %.3f s, want at least the %v of its first batch", got, batchDelay)
	}
}

func TestEarlyStoppingWaitsForAValidation(t *testing.T) {
	t.Parallel()
	s := plateauJob(t)
	s.ValidateEvery, s.EarlyStop = 2, 1
	if r := standaloneResult(t, s, testjob.Images(t)); r.Epochs != 4 || r.BestEpoch != 2 {
		t.Errorf("stopped after epoch %d with best epoch %d; want 4 and 2", r.Epochs, r.BestEpoch)
	}
}

func TestBestCheckpointHasTheEMAOfItsEpoch(t *testing.T) {
	t.Parallel()
	s, dir := testjob.Cheap(t), t.TempDir()
	s.Model, s.Epochs = "resnet8", 1
	r, err := runJob(t, s, dir, testjob.Images(t), 0)
	if err != nil {
		t.Fatal(err)
	}
	best, err := checkpoint.Read(r.Checkpoint)
	if err != nil {
		t.Fatal(err)
	}
	last, err := checkpoint.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	if checkpoint.Digest(best.Model) != checkpoint.Digest(network.ValidationWeights(last)) {
		t.Error("the best weights differ from the EMA")
	}
}
