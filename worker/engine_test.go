package worker

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"mp/allreduce"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/test/testjob"
)

func TestNonFiniteGradientFailsJob(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Cheap(t)
	s.LR, s.ClipGrad, s.Warmup = 1000, 0, 0
	if _, err := runJob(t, s, t.TempDir(), p, 0); !errors.Is(err, ErrDiverged) {
		t.Errorf("standalone: got %v, want ErrDiverged", err)
	}
	c := newTestCluster(t, s, p)
	c.add(nil)
	c.add(nil)
	c.join()
	c.await("the failure of the job", func() bool { return c.workers[0].status.Failure != "" && c.workers[1].status.Failure != "" })
	c.mu.Lock()
	defer c.mu.Unlock()
	text := c.workers[0].status.Failure
	if text != c.workers[1].status.Failure || !strings.Contains(text, "computed by worker") || !strings.Contains(text, "lower --lr") {
		t.Errorf("got %q and %q, want the same message, with the shard, the worker and advice", text, c.workers[1].status.Failure)
	}
}

func TestViewErrorsAreLocalOrPeerFaults(t *testing.T) {
	e := &engine{}
	local := errors.New("the device is broken")
	if err := e.reportViewResult(t.Context(), assignment{}, local); err != local {
		t.Errorf("got %v, want the local error, which stops the engine", err)
	}
	c := newTestCluster(t, testjob.Cheap(t), testjob.Images(t))
	h := c.add(nil)
	peer := &allreduce.PeerError{Rank: 0, Kind: allreduce.KindTimeout, Err: errors.New("nothing for 1 s")}
	view := &mppb.View{Number: 7, Members: []*mppb.Member{{Worker: 42}}}
	err := h.engine.reportViewResult(t.Context(), assignment{view: view}, fmt.Errorf("%w: %w", allreduce.ErrBroken, peer))
	if f := h.status.Fault; err != nil || f.GetSuspect() != 42 || f.GetKind() != "silence" || f.GetView() != 7 {
		t.Errorf("got fault %v and error %v, want a silence fault with suspect 42 in view 7", f, err)
	}
}

func TestWorkerRunsSuccessiveJobs(t *testing.T) {
	p := testjob.Images(t)
	first, second := testjob.Cheap(t), testjob.Short(t, job.ModelSceneNet, 2)
	first.Epochs, first.ImageSize = 1, "32"
	second.Epochs, second.BatchSize, second.ImageSize, second.Seed = 1, 22, "48", 3
	c := newTestCluster(t, first, p)
	c.add(nil)
	c.add(nil)
	c.join()
	c.checkResult(standaloneResult(t, first, p))
	text, err := json.Marshal(second)
	if err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	c.job, c.spec, c.checkpoint, c.checkpointStep, c.dir = "k", text, "", 0, t.TempDir()
	for _, h := range c.workers {
		h.status.CaughtUp = false
	}
	c.rebalance("the next job")
	c.mu.Unlock()
	c.await("the start of the next job", func() bool { return c.workers[0].status.Job == "k" && c.workers[1].status.Job == "k" })
	c.checkResult(standaloneResult(t, second, p))
}

func TestSaveViewWritesCheckpoint(t *testing.T) {
	s := testjob.Cheap(t)
	p := testjob.Images(t)
	c := newTestCluster(t, s, p)
	at := onceAt(1, moment{"after", 2}, func(*testWorker) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.saveViews = true
		c.rebalance("drained")
	})
	c.add(at)
	c.add(at)
	c.join()
	c.await("the checkpoint", func() bool { return c.checkpointStep > 0 })
	c.mu.Lock()
	if c.checkpointStep != 2 && c.checkpointStep != 3 || c.workers[0].status.Finished {
		t.Errorf("saved after update %d, want 2 or 3, where the view arrived", c.checkpointStep)
	}
	c.saveViews = false
	c.rebalance("resumed")
	c.mu.Unlock()
	c.checkResult(standaloneResult(t, s, p))
}

// The same path may refer to a different file on another machine, or to none.
func TestWorkersMustStartFromSameState(t *testing.T) {
	p := testjob.Images(t)
	one, other := t.TempDir(), t.TempDir()
	s := testjob.Cheap(t)
	if _, err := runJob(t, s, one, p, 2); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	later := s
	if _, err := runJob(t, later, other, p, 3); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	with := func(first, second string) *testCluster {
		s := s
		s.Resume = first
		c := newTestCluster(t, s, p)
		c.add(nil)
		c.add(nil).editSpec = func(s *job.Spec) { s.Resume = second }
		c.join()
		return c
	}
	c := with(one, other)
	c.await("the failure of the job", func() bool { return c.workers[0].status.Failure != "" && c.workers[1].status.Failure != "" })
	c.mu.Lock()
	if text := c.workers[0].status.Failure; !strings.Contains(text, "worker 1 and worker 2 start from different states (after update 2") || !strings.Contains(text, "--resume") {
		t.Errorf("different files: got %q, want both workers' names and advice", text)
	}
	c.mu.Unlock()

	s.Resume = one
	expected := standaloneResult(t, s, p)
	s.Resume = ""
	with(one, filepath.Join(one, "nowhere")).checkResult(expected) // A worker that cannot read the file downloads the state.
}

// A slow worker must not look hung, so each shard and each validation batch reports progress.
func TestShardsAndValidationBatchesReportProgress(t *testing.T) {
	s := testjob.Cheap(t)
	s.Epochs, s.ValBatch = 1, 1
	c := newTestCluster(t, s, testjob.Images(t))
	var count, before, after, validated atomic.Int64
	c.add(func(h *testWorker, m moment) {
		switch m {
		case moment{"before", 0}: // three of four shards, and no sum yet
			before.Store(count.Load())
		case moment{"after", 6}:
			after.Store(count.Load())
		case moment{"validate", 6}:
			validated.Store(count.Load())
		}
	}).onProgress = func(*testWorker) { count.Add(1) }
	c.join()
	c.outcome()
	if shards, batches := before.Load(), validated.Load()-after.Load(); shards < 3 || batches < testjob.ValImages {
		t.Errorf("%d progress reports before the first sum, %d in a validation of %d batches; want at least 3 and as many", shards, batches, testjob.ValImages)
	}
}
