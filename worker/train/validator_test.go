package train_test

import (
	"errors"
	"strings"
	"testing"

	"mp/data"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics/score"
	"mp/test/testjob"
	"mp/worker/train"
)

func TestCollapse(t *testing.T) {
	epoch := func(robust, top1 uint64) train.LedgerEntry {
		return train.LedgerEntry{Images: 1000, Top1: top1, HeldOut: 500, Robust: robust}
	}
	for _, c := range []struct {
		name   string
		epochs train.Ledger
		want   bool
	}{
		{"no epochs", nil, false},
		{"first epoch", train.Ledger{epoch(0, 500)}, false},
		{"robust accuracy rises", train.Ledger{epoch(50, 100), epoch(100, 200)}, false},
		{"robust accuracy drops while training accuracy rises", train.Ledger{epoch(50, 100), epoch(100, 200), epoch(3, 500)}, true},
		{"it dropped in an earlier epoch", train.Ledger{epoch(100, 200), epoch(3, 500), epoch(2, 600)}, true},
		{"more than half is left", train.Ledger{epoch(100, 200), epoch(51, 500)}, false},
		{"training accuracy drops too", train.Ledger{epoch(100, 200), epoch(3, 100)}, false},
		{"not significant", train.Ledger{epoch(5, 10), epoch(2, 20)}, false},
		{"no held-out images", train.Ledger{epoch(100, 200), {Images: 1000, Top1: 500}}, false},
	} {
		if got := c.epochs.Collapsed(); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
	if !(train.Ledger{epoch(100, 200), epoch(3, 500), epoch(90, 600)}).EverCollapsed() || (train.Ledger{epoch(100, 200), epoch(90, 600)}).EverCollapsed() {
		t.Error("EverCollapsed must be true after a recovery, and false without a collapse")
	}
}

// Held-out metrics are meaningless if the model was trained on those images.
func TestLedgerMustExcludeHeldOutImages(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.WithHeldOut(t, job.WatchWarn)
	r := newReplica(t, s, p)
	n, hash := uint64(r.Job.Sampler.Images()), r.Job.Sampler.Hash()
	for _, c := range []struct {
		name string
		e    train.LedgerEntry
		ok   bool
	}{
		{"without the held-out images", train.LedgerEntry{To: 5, Images: n, Hash: hash}, true},
		{"for part of an epoch", train.LedgerEntry{To: 3, Images: 24, Hash: 7}, true},
		{"on all images", train.LedgerEntry{To: 6, Images: 45, Hash: 9}, false},
		{"with different images held out", train.LedgerEntry{To: 5, Images: n, Hash: hash + 1}, false},
	} {
		if err := r.Job.CheckHeldOutUnseen(train.Ledger{c.e}); (err == nil) != c.ok || err != nil && !errors.Is(err, job.ErrConfig) {
			t.Errorf("trained %s: got %v", c.name, err)
		}
	}
	natural := newReplica(t, testjob.Cheap(t), p)
	natural.State.Position = train.Position{Step: 6, Epoch: 1}
	natural.State.History.Ledger = train.Ledger{{To: 6, Images: 45, Hash: natural.Job.Sampler.Hash()}}
	seen, err := natural.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if s.Resume, err = checkpoint.Write(t.TempDir(), "all", seen.State); err != nil {
		t.Fatal(err)
	}
	// A run that is resumed with new held-out images starts a new ledger.
	if r, err := tryReplica(t, s, p); err != nil || len(r.State.History.Ledger) != 0 || r.State.Position != (train.Position{Step: r.Job.StepsPerEpoch(), Epoch: 1}) {
		t.Errorf("resumed from a run on all images: got %v, want epoch 2 with an empty ledger", err)
	}
}

func TestTooManyHeldOutImagesAreRejected(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.WithHeldOut(t, job.WatchWarn)
	s.AdvWatchImages = 23
	if _, err := tryReplica(t, s, p); !errors.Is(err, data.ErrData) || !strings.Contains(err.Error(), "choose at most 22") {
		t.Errorf("got %v, want an error with the maximum", err)
	}
}

func TestRollbackRestoresBestWeights(t *testing.T) {
	p := testjob.Images(t)
	r := newReplica(t, testjob.WithHeldOut(t, job.WatchRollback), p)
	r.State.Position.Step = r.Job.StepsPerEpoch()
	r.State.History.Ledger = train.Ledger{{Epoch: 0, To: 5, Images: 39}}
	if err := r.CommitValidation(score.BatchMetrics{Images: 12, Top1: 1}, train.HeldOutMetrics{Robust: score.BatchMetrics{Images: 6, Top1: 5}}, 0); err != nil {
		t.Fatal(err)
	}
	best := modelDigest(t, r)
	sum := make([]float32, r.Stepper.Buffers.Layout.Length)
	for i := range r.Stepper.Buffers.Layout.Grads {
		sum[i] = 1
	}
	for range r.Job.StepsPerEpoch() {
		if _, err := r.Stepper.Commit(sum, nil); err != nil {
			t.Fatal(err)
		}
	}
	if modelDigest(t, r) == best {
		t.Fatal("the weights did not move")
	}
	r.State.History.Ledger[1].Images = 39
	if err := r.CommitValidation(score.BatchMetrics{Images: 12, Top1: 11}, train.HeldOutMetrics{Robust: score.BatchMetrics{Images: 6}}, 0); err != nil {
		t.Fatal(err)
	}
	s, err := r.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range s.State.Model {
		for _, y := range r.State.History.Best.Weights {
			if x.Name == y.Name && !strings.HasSuffix(x.Name, network.BatchesSuffix) && string(x.Data) != string(y.Data) {
				t.Errorf("%s differs from the best weights", x.Name)
			}
		}
	}
	for _, x := range s.State.Optimizer {
		if strings.HasPrefix(x.Name, "momentum.") && strings.Trim(string(x.Data), "\x00") != "" {
			t.Errorf("%s was not reset", x.Name)
		}
	}
	if r.State.History.Best.Epoch != 1 || r.State.Position != (train.Position{Step: 10, Epoch: 2}) {
		t.Errorf("best epoch %d at %+v; want epoch 1, by robust accuracy, and an unchanged position", r.State.History.Best.Epoch, r.State.Position)
	}
}

func TestNaturalEpochIsNotAttackedOrBest(t *testing.T) {
	s := testjob.WithHeldOut(t, job.WatchWarn)
	s.Epochs, s.AdvStart = 3, 1
	r := newReplica(t, s, testjob.Images(t))
	for epoch, c := range []struct {
		top1, watched, robust uint64
		best                  int
	}{{11, 0, 0, 0}, {5, 6, 2, 2}, {6, 6, 1, 2}} {
		r.State.Position.Step += r.Job.StepsPerEpoch()
		r.State.History.Ledger = append(r.State.History.Ledger, train.LedgerEntry{Epoch: epoch})
		if n := len(r.Validator.HeldOutImages()); n != int(c.watched) {
			t.Errorf("epoch %d: %d images are attacked, want %d", epoch+1, n, c.watched)
		}
		if err := r.CommitValidation(score.BatchMetrics{Images: 12, Top1: c.top1}, train.HeldOutMetrics{Robust: score.BatchMetrics{Images: c.watched, Top1: c.robust}}, 0); err != nil {
			t.Fatal(err)
		}
		if r.State.History.Best.Epoch != c.best {
			t.Errorf("after epoch %d the best is %d, want %d", epoch+1, r.State.History.Best.Epoch, c.best)
		}
	}
}

// Accuracy falls in every epoch, so the first eligible one remains the best.
func TestBestEpochHasFinalEps(t *testing.T) {
	for _, c := range []struct {
		name        string
		start       int
		warmup      float64
		stop        int
		resumedBest int // the run is resumed after this epoch, which is its best
		best, ended int
	}{
		{name: "no warm-up", best: 1, ended: 6},
		{name: "warm-up", warmup: 2, best: 3, ended: 6},
		{name: "warm-up that ends within an epoch", warmup: 1.5, best: 2, ended: 6},
		{name: "natural epochs, then warm-up", start: 2, warmup: 1, best: 4, ended: 6},
		{name: "warm-up to the end", warmup: 6, best: 6, ended: 6},
		{name: "early stopping", warmup: 3, stop: 1, best: 4, ended: 5},
		{name: "resumed with a best from the warm-up", warmup: 3, stop: 1, resumedBest: 1, best: 4, ended: 5},
	} {
		s := testjob.WithHeldOut(t, job.WatchWarn)
		s.Epochs, s.AdvStart, s.AdvWarmup, s.EarlyStop, s.ValSize = 6, c.start, c.warmup, c.stop, "32"
		r := newReplica(t, s, testjob.Images(t))
		r.State.Position = train.Position{Step: c.resumedBest * r.Job.StepsPerEpoch(), Epoch: c.resumedBest}
		if c.resumedBest > 0 {
			r.State.History.Best = train.Best{Score: score.Score{Top1: 100}, Epoch: c.resumedBest}
		}
		for !r.State.Finished(r.State.Position) {
			r.State.Position.Step += r.Job.StepsPerEpoch()
			r.State.History.Ledger = append(r.State.History.Ledger, train.LedgerEntry{Epoch: r.State.Position.Epoch})
			right := score.BatchMetrics{Images: 6, Top1: uint64(6 - r.State.Position.Epoch)}
			if err := r.CommitValidation(right, train.HeldOutMetrics{Robust: right}, 0); err != nil {
				t.Fatal(err)
			}
			if e := r.State.History.Best.Epoch; e != c.resumedBest && e != c.best {
				t.Errorf("%s: after epoch %d the best is %d, want none or %d", c.name, r.State.Position.Epoch, e, c.best)
			}
		}
		if r.State.History.Best.Epoch != c.best || r.State.Position.Epoch != c.ended {
			t.Errorf("%s: the best is %d of %d epochs, want %d of %d", c.name, r.State.History.Best.Epoch, r.State.Position.Epoch, c.best, c.ended)
		}
	}
}
