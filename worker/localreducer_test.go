package worker

import (
	"regexp"
	"sync/atomic"
	"testing"

	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
)

// A device that commits locally, as a GPU with all shards does, matches the host's result.
func TestLocalCommitIsBitIdentical(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, c := range []struct{ model, optimizer string }{{job.ModelSceneNet, job.SGD}, {job.ModelSimpleNet, job.AdamW}} {
		s := testjob.Short(t, c.model, 2)
		s.Optimizer, s.ClipGrad, s.PrintFreq, s.CheckpointEvery, s.ImageSize = c.optimizer, .5, 4, 3, "48"
		if c.optimizer == job.AdamW {
			s.LR, s.Momentum, s.Nesterov = .001, 0, false
		}
		for _, joins := range []bool{false, true} {
			k := newTestCluster(t, s, p)
			k.onGPU = true
			h := k.add(nil)
			if joins { // in the middle of the second step
				var count atomic.Int64
				second := k.add(nil)
				second.partitioned = true
				h.onProgress = func(*testWorker) {
					if count.Add(1) == 4 {
						go func() {
							k.mu.Lock()
							second.partitioned = false
							k.mu.Unlock()
							k.join()
						}()
					}
				}
			}
			k.join()
			k.checkResult(standaloneResult(t, s, p))
			if joins && len(k.views) < 2 {
				t.Errorf("views %v, want a second one with both workers", k.views)
			}
		}
	}
}

// The device detects a non-finite step after the next one is enqueued. The rollback leaves the same
// state as on the host.
func TestLocalCommitRollsBackNonFiniteStep(t *testing.T) {
	t.Run("natural", func(t *testing.T) { checkRollback(t, testjob.Cheap(t)) })
	t.Run("attacked ahead", func(t *testing.T) { checkRollback(t, aheadJob(t, testjob.Cheap(t), job.AdversarialPGD)) })
}

func checkRollback(t *testing.T, s job.Spec) {
	p := testjob.Images(t)
	s.LR, s.ClipGrad, s.Warmup, s.PrintFreq = 1000, 0, 0, 1000
	var weights, optimizer, failures [2]string
	for i := range 2 {
		c := newTestCluster(t, s, p)
		c.onGPU = i == 1
		h := c.add(nil)
		c.join()
		c.await("the failure of the job", func() bool { return h.status.Failure != "" })
		c.mu.Lock()
		failures[i] = regexp.MustCompile(`epoch \d+, step \d+`).FindString(h.status.Failure)
		c.mu.Unlock()
		state, err := h.engine.replica.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		weights[i], optimizer[i] = checkpoint.Digest(state.State.Model), checkpoint.Digest(state.State.Optimizer)
	}
	if failures[0] == "" || failures[0] != failures[1] || weights[0] != weights[1] || optimizer[0] != optimizer[1] {
		t.Errorf("the host stops at %s with %.8s, %.8s; the device at %s with %.8s, %.8s", failures[0], weights[0], optimizer[0], failures[1], weights[1], optimizer[1])
	}
}

// With local commits, the gradients for histograms must be read from the device.
func TestLocalCommitEmitsGradientHistograms(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), testjob.Cheap(t)
	s.Histograms = 2
	sink := make(histogramSink, s.Epochs)
	c := newTestCluster(t, s, p)
	c.onGPU, c.sink = true, sink
	c.add(nil)
	c.join()
	c.checkResult(standaloneResult(t, s, p))
	if len(sink) != s.Epochs/s.Histograms {
		t.Fatalf("%d histograms in %d epochs, want one every %d", len(sink), s.Epochs, s.Histograms)
	}
	checkHistograms(t, <-sink)
}

type histogramSink chan metrics.Histograms

func (h histogramSink) Emit(e metrics.Event) {
	if e.Histograms != nil {
		h <- *e.Histograms
	}
}
