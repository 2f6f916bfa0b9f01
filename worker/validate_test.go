package worker

import (
	"slices"
	"testing"

	"mp/internal/checkpoint"
	"mp/internal/job"
	"mp/internal/metrics"
	"mp/model/network"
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
