package worker

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"mp/model/network"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
)

// onceAt returns a hook that calls f the first time that the given worker reaches m.
func onceAt(id uint64, m moment, f func(*testWorker)) func(*testWorker, moment) {
	var done atomic.Bool
	return func(h *testWorker, now moment) {
		if h.id == id && now == m && done.CompareAndSwap(false, true) {
			f(h)
		}
	}
}

// baseline is a job and its result on a standalone worker.
type baseline struct {
	packs  testjob.Packs
	spec   job.Spec
	result Result
}

func TestFaultsDoNotChangeResult(t *testing.T) {
	t.Parallel()
	o := baseline{packs: testjob.Images(t), spec: testjob.Cheap(t)}
	o.result = standaloneResult(t, o.spec, o.packs)
	for _, c := range []struct {
		name string
		run  func(*testing.T, baseline)
	}{
		{"a worker dies", testWorkerDeath},
		{"survivors keep their shards", testSurvivorsKeepShards},
		{"a broken ring is formed again", testBrokenRing},
		{"a worker joins during training", testJoinDuringTraining},
		{"the source dies during the transfer", testSourceDeath},
		{"a corrupt part is rejected and reported", testCorruptPart},
		{"over gRPC", testFaultsOverGRPC},
		{"one survivor is enough", testSingleSurvivor},
		{"the next writer saves a missed checkpoint", testWriterDeath},
		{"all die and the checkpoint is used", testAllWorkersDie},
		{"a partitioned worker returns", testPartitionedWorkerReturns},
		{"several workers resume a standalone run", testResumeInCluster},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, o) })
	}
}

func testWorkerDeath(t *testing.T, o baseline) {
	for i, m := range []moment{
		{"agree", 0}, {"before", 2}, {"during", 2}, {"after", 3}, {"validate", 6}, {"validated", 6}, {"before", 7}, {"after", 11}, {"agree", 12},
	} {
		if !testenv.IsLong() && i%2 != 0 {
			continue
		}
		for victim := range uint64(3) {
			if !testenv.IsLong() && victim != uint64(m.update)%3 {
				continue
			}
			t.Run(fmt.Sprintf("worker %d %s update %d", victim+1, m.phase, m.update), func(t *testing.T) {
				c := newTestCluster(t, o.spec, o.packs)
				for range 3 {
					c.add(onceAt(victim+1, m, c.kill))
				}
				c.join()
				c.checkResult(o.result)
				if len(c.views) < 2 {
					t.Errorf("no worker died; views: %v", c.views)
				}
			})
		}
	}
}

func testSurvivorsKeepShards(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	var died, checked atomic.Bool
	var sumsStarted sync.WaitGroup // by the survivors, which then always finish their last shard
	sumsStarted.Add(2)
	at := func(h *testWorker, m moment) {
		switch {
		case m == moment{"before", 2} && h.id != 3 && !died.Load():
			sumsStarted.Done()
		case m == moment{"before", 2} && h.id == 3:
			sumsStarted.Wait()
			died.Store(true)
			c.kill(h)
		case m == moment{"agree", 0} && h.id != 3 && died.Load() && !checked.Swap(true):
			if shard := int(h.id) - 1; !h.engine.replica.Stepper.Buffers.IsComputed(shard) {
				t.Errorf("worker %d no longer has shard %d at the start of the next view", h.id, shard)
			}
		}
	}
	for range 3 {
		c.add(at)
	}
	c.join()
	c.checkResult(o.result)
	if !checked.Load() {
		t.Error("no survivor was checked")
	}
}

func testBrokenRing(t *testing.T, o baseline) {
	for _, phase := range []string{"before", "during", "validate"} {
		t.Run(phase, func(t *testing.T) {
			c := newTestCluster(t, o.spec, o.packs)
			m := moment{phase, 4}
			if phase == "validate" {
				m.update = 6
			}
			for range 3 {
				c.add(onceAt(2, m, func(h *testWorker) { h.group.Close() }))
			}
			c.join()
			c.checkResult(o.result)
			if len(c.views) != 2 || !strings.Contains(c.views[1], "reports") {
				t.Errorf("views are %v, want a second one because of a report", c.views)
			}
		})
	}
}

func testJoinDuringTraining(t *testing.T, o baseline) {
	for _, join := range []moment{{"after", 1}, {"after", 5}, {"validate", 6}, {"validated", 6}, {"after", 10}} {
		t.Run(fmt.Sprintf("%s update %d", join.phase, join.update), func(t *testing.T) {
			c := newTestCluster(t, o.spec, o.packs)
			at := onceAt(1, join, func(*testWorker) {
				c.add(nil)
				c.join()
			})
			c.add(at)
			c.add(nil)
			c.join()
			c.checkResult(o.result)
			if n := len(c.views); n < 2 || !strings.HasSuffix(c.views[1], "join (3 members)") {
				t.Errorf("no worker joined; views: %v", c.views)
			}
		})
	}
}

func testSourceDeath(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	var sent atomic.Int32
	die := func(h *testWorker, part *mppb.StatePart) error {
		if part.Parts < 3 {
			t.Errorf("the state has %d parts, too few to interrupt the transfer", part.Parts)
		}
		if sent.Add(1) == 2 {
			go c.kill(h)
			return errors.New("killed")
		}
		return nil
	}
	at := onceAt(1, moment{"after", 2}, func(*testWorker) {
		c.add(nil)
		c.join()
	})
	for range 3 {
		c.add(at).onSendPart = die // kills the source of the second part
	}
	c.join()
	c.checkResult(o.result)
	if sent.Load() < 2 {
		t.Error("the source did not die")
	}
}

func testCorruptPart(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	at := onceAt(1, moment{"after", 2}, func(*testWorker) {
		c.add(nil)
		c.join()
	})
	var corrupted atomic.Int32
	corrupt := func(_ *testWorker, part *mppb.StatePart) error {
		if part.Number == 0 && corrupted.Add(1) == 1 {
			part.Data[17] ^= 4
		}
		return nil
	}
	c.add(at).onSendPart = corrupt // It is the only source, so the view fails and the next one repeats the transfer.
	c.join()
	c.checkResult(o.result)
	found := false
	for _, v := range c.views {
		found = found || strings.Contains(v, "rank 0: checksum: copy state from worker 1: checksum mismatch: part 0 has")
	}
	if !found {
		t.Errorf("no view reports the checksum mismatch: %v", c.views)
	}
}

func testFaultsOverGRPC(t *testing.T, o baseline) {
	for _, c := range []struct {
		name string
		at   func(*testCluster) func(*testWorker, moment)
		want string
	}{
		{"no fault", func(*testCluster) func(*testWorker, moment) { return nil }, "join"},
		{"one dies in a sum", func(c *testCluster) func(*testWorker, moment) { return onceAt(3, moment{"during", 2}, c.kill) }, "worker 3 died"},
		{"one dies after a sum", func(c *testCluster) func(*testWorker, moment) { return onceAt(1, moment{"after", 3}, c.kill) }, "worker 1 died"},
		{"one dies and another joins", func(c *testCluster) func(*testWorker, moment) {
			return onceAt(2, moment{"before", 4}, func(h *testWorker) {
				c.add(nil)
				c.kill(h)
			})
		}, "worker 2 died (3 members)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := newTestCluster(t, o.spec, o.packs)
			k.useGRPC = true
			at := c.at(k)
			for range 3 {
				k.add(at)
			}
			k.join()
			k.checkResult(o.result)
			if views := strings.Join(k.views, "; "); !strings.Contains(views, c.want) {
				t.Errorf("views are %s; want %q", views, c.want)
			}
		})
	}
}

func testSingleSurvivor(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	at := func(h *testWorker, m moment) {
		if h.id < 4 && (m == moment{"before", int(h.id)}) {
			c.kill(h)
		}
	}
	for range 4 {
		c.add(at)
	}
	c.join()
	c.checkResult(o.result)
}

func testAllWorkersDie(t *testing.T, o baseline) {
	o.spec.CheckpointEvery = 4
	for _, m := range []moment{{"before", 2}, {"before", 5}, {"after", 8}, {"validate", 12}} {
		t.Run(fmt.Sprintf("%s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, o.spec, o.packs)
			all := onceAt(2, m, func(*testWorker) {
				c.mu.Lock()
				c.manual = true
				workers := c.workers
				c.mu.Unlock()
				for _, h := range workers {
					c.kill(h)
				}
			})
			for range 2 {
				c.add(all)
			}
			c.join()
			c.await("the death of all", func() bool { return c.workers[0].dead && c.workers[1].dead })
			c.mu.Lock()
			c.manual = false
			c.mu.Unlock()
			c.add(nil)
			c.add(nil)
			c.join()
			c.checkResult(o.result)
			if m.update > 4 && c.checkpointStep == 0 {
				t.Error("there was no checkpoint to resume from")
			}
		})
	}
}

func testWriterDeath(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	at := onceAt(1, moment{"validated", 6}, c.kill) // before it saves this epoch, which may be the best
	for range 2 {
		c.add(at)
	}
	c.join()
	c.checkResult(o.result)
	best, err := network.Read(network.File{Path: c.dir})
	if err != nil {
		t.Fatal(err)
	}
	if want := o.result.BestEpoch; best.Meta.Epoch != want {
		t.Errorf("the best checkpoint is of epoch %d, want epoch %d", best.Meta.Epoch, want)
	}
}

func testPartitionedWorkerReturns(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	out := onceAt(1, moment{"after", 2}, func(*testWorker) { // Worker 3 is presumed dead but keeps its state, and returns a view later.
		c.mu.Lock()
		defer c.mu.Unlock()
		c.workers[2].partitioned = true
		c.rebalance("worker 3 is away")
	})
	in := onceAt(1, moment{"after", 5}, func(*testWorker) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.workers[2].partitioned = false
		c.workers[2].status.CaughtUp = false // The coordinator sees that its position is stale.
		c.rebalance("worker 3 is back")
	})
	for range 3 {
		c.add(func(h *testWorker, m moment) {
			out(h, m)
			in(h, m)
		})
	}
	c.join()
	c.checkResult(o.result)
	if views := strings.Join(c.views, "; "); !strings.Contains(views, "worker 3 is back (3 members)") {
		t.Errorf("views are %s", views)
	}
}

// These models have more state that a checkpoint, fault or transfer could corrupt: running
// statistics, AdamW's step count and dropout.
func TestFaultsDoNotChangeResultOfOtherModels(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, model := range []string{job.ModelSceneNet, job.ModelSimpleViT} {
		t.Run(model, func(t *testing.T) {
			s := testjob.Short(t, model, 4)
			s.Epochs = 1
			if model != job.ModelSimpleViT {
				s.ImageSize = "48"
			}
			result := standaloneResult(t, s, p)
			s.Resume = t.TempDir()
			stopped := s
			stopped.Resume = ""
			if _, err := runJob(t, stopped, s.Resume, p, 2); !errors.Is(err, ErrStopped) {
				t.Fatal(err)
			}
			testDeathThenJoin(t, baseline{packs: p, spec: s, result: result})
		})
	}
}

// testDeathThenJoin resumes a run on three workers. One dies in its second all-reduce, and a new
// one joins two updates later.
func testDeathThenJoin(t *testing.T, o baseline) {
	c := newTestCluster(t, o.spec, o.packs)
	dies, joins := onceAt(3, moment{"during", 1}, c.kill), onceAt(1, moment{"after", 2}, func(*testWorker) {
		c.add(nil)
		c.join()
	})
	for range 3 {
		c.add(func(h *testWorker, m moment) {
			dies(h, m)
			joins(h, m)
		})
	}
	c.join()
	c.checkResult(o.result)
	if views := strings.Join(c.views, "; "); !strings.Contains(views, "worker 3 died (2 members)") || !strings.Contains(views, "join (3 members)") {
		t.Errorf("views are %s; want a death and then a joiner", views)
	}
}

func testResumeInCluster(t *testing.T, o baseline) {
	dir := t.TempDir()
	if _, err := runJob(t, o.spec, dir, o.packs, 4); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	o.spec.Resume = dir
	c := newTestCluster(t, o.spec, o.packs)
	for range 3 {
		c.add(nil)
	}
	c.join()
	c.checkResult(o.result)
}

func TestJoiningWorkerGetsShards(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Cheap(t)
	s.Epochs = 8 // long enough for a state transfer on a busy machine
	c := newTestCluster(t, s, p)
	c.add(onceAt(1, moment{"after", 1}, func(*testWorker) {
		c.add(nil)
		c.join()
	}))
	c.join()
	c.checkResult(standaloneResult(t, s, p))
	if views := strings.Join(c.views, "; "); !strings.Contains(views, "worker 2 caught up") || len(c.workers[1].shards) != 2 {
		t.Errorf("worker 2 has shards %v at the end; views are %s", c.workers[1].shards, views)
	}
}
