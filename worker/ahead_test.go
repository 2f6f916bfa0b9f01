package worker

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// aheadJob returns s with --adv-ahead and the narrowest sum. A standalone worker repeats every attack with the previous
// weights, so a cluster that gets its result has cached the same images.
func aheadJob(t *testing.T, s job.Spec, strategy string) job.Spec {
	s = testjob.Adversarial(t, s, strategy)
	s.AdvAhead = true
	s.AdvSteps = 2
	s.SumBits = 8
	return s
}

// batchNormJob has two epochs of six steps, with different image sizes.
func batchNormJob(t *testing.T) job.Spec {
	s := testjob.Short(t, "resnet8", 4)
	s.ImageSize = "16:0-0,20:1-"
	return s
}

func TestAttackAheadIsIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for strategy, configure := range map[string]func(*job.Spec){
		job.AdversarialPGD:    func(s *job.Spec) { s.AdvWarmup, s.AdvClean, s.Mixup = 1.5, 0.2, 1 },
		job.AdversarialAPGD:   func(s *job.Spec) { s.AdvStart, s.SumBits, s.ChannelsLast = 1, 16, !s.ChannelsLast },
		job.AdversarialTRADES: func(s *job.Spec) { s.AdvAWP, s.AdvBatchNorm = 0.005, job.NormTrain },
		job.AdversarialMART:   func(s *job.Spec) { s.Shards, s.BatchSize = 10, 20 },
	} {
		t.Run(strategy, func(t *testing.T) {
			s := aheadJob(t, batchNormJob(t), strategy)
			configure(&s)
			c := newTestCluster(t, s, p)
			for range 3 {
				c.add(nil)
			}
			c.join()
			c.checkResult(standaloneResult(t, s, p))
		})
	}
}

func TestAttackAheadSurvivesFaults(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := aheadJob(t, batchNormJob(t), job.AdversarialPGD)
	want := standaloneResult(t, s, p)
	for _, onGPU := range []bool{false, true} {
		for _, m := range []moment{{"before", 2}, {"during", 3}, {"after", 8}} {
			t.Run(fmt.Sprintf("a worker is replaced %v, device buffers %t", m, onGPU), func(t *testing.T) {
				c := newTestCluster(t, s, p)
				c.onGPU = onGPU
				c.add(onceAt(1, m, func(h *testWorker) {
					c.add(nil)
					c.kill(h)
				}))
				c.add(nil)
				c.add(nil)
				c.join()
				c.checkResult(want)
				if len(c.views) < 2 {
					t.Errorf("got the views %v, want a death", c.views)
				}
			})
		}
	}
	for _, stop := range []int{3, 6} {
		t.Run(fmt.Sprint("resumed after update ", stop), func(t *testing.T) {
			resumed := s
			resumed.Resume = t.TempDir()
			if _, err := runJob(t, s, resumed.Resume, p, stop); !errors.Is(err, ErrStopped) {
				t.Fatalf("got %v, want ErrStopped", err)
			}
			got, err := runJob(t, resumed, resumed.Resume, p, 0)
			if err != nil {
				t.Fatal(err)
			}
			if got.SHA256 != want.SHA256 {
				t.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
			}
		})
	}
}

func TestSixBitsOn256ShardsSurviveFaults(t *testing.T) {
	t.Parallel()
	p := testjob.ManyImages(t, 1000)
	s := aheadJob(t, testjob.Short(t, "resnet8", 256), job.AdversarialPGD)
	s.BatchSize = 256
	s.Epochs = 1
	s.ImageSize = "16"
	s.SumBits = 6
	want := standaloneResult(t, s, p)

	resumed := s
	resumed.Resume = t.TempDir()
	if _, err := runJob(t, s, resumed.Resume, p, 1); !errors.Is(err, ErrStopped) {
		t.Fatalf("got %v, want ErrStopped", err)
	}
	got, err := runJob(t, resumed, resumed.Resume, p, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got.SHA256 != want.SHA256 {
		t.Errorf("got the weights %s after a resume, want %s", got.SHA256, want.SHA256)
	}

	c := newTestCluster(t, s, p)
	c.add(onceAt(1, moment{"during", 1}, func(h *testWorker) {
		c.add(nil)
		c.kill(h)
	}))
	c.add(nil)
	c.add(nil)
	c.join()
	c.checkResult(want)
	if len(c.views) < 2 {
		t.Errorf("got the views %v, want a death", c.views)
	}
}

// A cache that always missed would give the same weights, and hide nothing.
func TestAttacksRunOnceAndBeforeTheirStep(t *testing.T) {
	t.Parallel()
	s := aheadJob(t, batchNormJob(t), job.AdversarialPGD)
	s.Epochs, s.Shards, s.ImageSize = 1, 2, "16"
	c := newTestCluster(t, s, testjob.Images(t))
	var reports [7]atomic.Int64 // by step: one for each pass of an attack, and one for the shard
	c.add(onceAt(1, moment{"agree", 0}, func(h *testWorker) {
		r := h.engine.replica
		r.Env.OnProgress = func() { reports[r.State.Position.Step].Add(1) }
	}))
	c.add(nil)
	c.join()
	c.outcome()
	for step, attacks := range []int{2, 1, 1, 1, 1, 0} {
		if got, want := int(reports[step].Load())-1, attacks*s.AdvSteps; got != want {
			t.Errorf("step %d has %d passes of an attack, want %d", step+1, got, want)
		}
	}
}
