package worker

import (
	"encoding/json"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// unequalShardsJob has shards of 2, 3 and 3 images, with batch norm, mixup and a partial last batch.
func unequalShardsJob(t *testing.T) job.Spec {
	s := testjob.Short(t, "wrn-10-1", 3)
	s.ImageSize, s.ValSize, s.Mixup = "16", "16", 1
	return s
}

// The views are always for three shards, so the members divide the others themselves.
func TestShardChangesAreBitIdenticalThroughFaults(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for name, s := range map[string]job.Spec{
		"mixup":           unequalShardsJob(t),
		"free":            testjob.Adversarial(t, unequalShardsJob(t), job.AdversarialFree),
		"training method": everythingJob(t, p),
	} {
		t.Run(name, func(t *testing.T) {
			s.Shards, s.ShardChanges = 3, "5@2,1@3,2@5"
			c := newTestCluster(t, s, p)
			c.add(onceAt(1, moment{"during", 1}, func(h *testWorker) {
				c.add(nil)
				c.kill(h)
			}))
			c.onGPU = true
			c.add(nil)
			c.join()
			c.checkResult(standaloneResult(t, s, p))
			if len(c.workers) < 3 {
				t.Error("no worker was replaced")
			}
		})
	}
}

func TestShardChangeEqualsResumingWithOtherShards(t *testing.T) {
	t.Parallel()
	p, s, dir := testjob.Images(t), unequalShardsJob(t), t.TempDir()
	s.Schedule = job.ScheduleConstant
	first, second := s, s
	first.Epochs, second.Shards, second.Resume, s.ShardChanges = 1, 2, dir, "2@6"
	if _, err := runJob(t, first, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	want, err := runJob(t, second, dir, p, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := standaloneResult(t, s, p); got.SHA256 != want.SHA256 {
		t.Errorf("got weights %.8s, want %.8s", got.SHA256, want.SHA256)
	}
}

func TestWorkerLearnsOfShardChange(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		changes      string
		keepsReplica bool
	}{"in time": {"2@11", true}, "too late": {"2@1", false}} {
		t.Run(name, func(t *testing.T) {
			p, s := testjob.Images(t), unequalShardsJob(t)
			c := newTestCluster(t, s, p)
			s.ShardChanges = x.changes
			var before any
			h := c.add(onceAt(1, moment{"after", 2}, func(h *testWorker) {
				c.mu.Lock()
				defer c.mu.Unlock()
				before = h.engine.replica
				c.spec, _ = json.Marshal(s)
				c.rebalance("resharded")
			}))
			c.add(nil)
			c.join()
			c.checkResult(standaloneResult(t, s, p))
			if kept := before == h.engine.replica; kept != x.keepsReplica {
				t.Errorf("the replica was kept: %t, want %t", kept, x.keepsReplica)
			}
		})
	}
}
