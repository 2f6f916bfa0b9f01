package worker

import (
	"fmt"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// Three workers keep a vector per shard. Two accumulate theirs, as does the standalone worker of the expected result.
func TestAccumulatedShardsGiveTheSameWeights(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), testjob.Cheap(t)
	s.Shards, s.BatchSize, s.Epochs = 9, 10, 1
	want := standaloneResult(t, s, p)
	for _, onGPU := range []bool{false, true} {
		t.Run(fmt.Sprint("workers die, device buffers ", onGPU), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			c.onGPU = onGPU
			c.add(nil)
			c.add(func(h *testWorker, m moment) {
				if m.phase == "during" && h.engine.position().Step == 2 {
					c.kill(h)
				}
			})
			c.add(onceAt(3, moment{"during", 1}, c.kill))
			c.join()
			c.checkResult(want)
			if len(c.views) < 3 {
				t.Errorf("got the views %v, want two deaths", c.views)
			}
		})
	}
}

// The dataset is smaller than a batch, so some shards are empty.
func TestOffsetsOfManyShardsGiveTheSameWeights(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Cheap(t)
	s.Shards = 256
	s.BatchSize = 256
	s.Epochs = 3
	s.SumBits = 6
	want := standaloneResult(t, s, p)
	for _, onGPU := range []bool{false, true} {
		t.Run(fmt.Sprint("device buffers ", onGPU), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			c.onGPU = onGPU
			c.add(nil)
			c.add(nil)
			c.add(onceAt(3, moment{"during", 1}, c.kill))
			c.join()
			c.checkResult(want)
			if len(c.views) < 2 {
				t.Errorf("got the views %v, want a death", c.views)
			}
		})
	}
}

// A new view interrupts a sum, which has partly overwritten the first of four shards, and must not disturb an accumulator.
func TestInterruptedSumOfALoneWorker(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, shards := range []int{4, 9} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			s := testjob.Cheap(t)
			s.Shards, s.BatchSize, s.Epochs = shards, 10, 1
			c := newTestCluster(t, s, p)
			c.add(onceAt(1, moment{"during", 1}, func(h *testWorker) {
				h.group.Close()
				c.join()
			}))
			c.join()
			c.checkResult(standaloneResult(t, s, p))
			if len(c.views) < 2 {
				t.Errorf("got the views %v, want an interruption", c.views)
			}
		})
	}
}

func TestAccumulatedShardsKeepTheirSampleState(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialFree)
	s.Shards, s.Epochs = 5, 1
	c := newTestCluster(t, s, p)
	c.add(nil)
	c.add(nil)
	c.join()
	c.checkResult(standaloneResult(t, s, p))
}
