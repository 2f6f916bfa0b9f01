package worker

import (
	"encoding/json"
	"fmt"
	"sync"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// standaloneRun caches a job's result for all tests.
type standaloneRun struct {
	mu     sync.Mutex
	result *Result
}

var standaloneRuns sync.Map // job as JSON -> *standaloneRun

// standaloneResult returns the result of a job on a standalone worker. It runs each job only once.
func standaloneResult(t *testing.T, s job.Spec, p testjob.Packs) Result {
	t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	found, _ := standaloneRuns.LoadOrStore(string(text), &standaloneRun{})
	l := found.(*standaloneRun)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.result == nil {
		r, err := runJob(t, s, t.TempDir(), p, 0)
		if err != nil {
			t.Fatal(err)
		}
		l.result = &r
	}
	return *l.result
}

// checkResult waits for the job to finish, and compares its outcome with a standalone worker's
// result w.
func (c *testCluster) checkResult(w Result) {
	c.t.Helper()
	o := c.outcome()
	if o.Sha256 != w.SHA256 || o.OptimizerSha256 != w.OptimizerSHA256 {
		c.t.Errorf("weights %.8s, optimizer %.8s; want %.8s, %.8s; views: %v", o.Sha256, o.OptimizerSha256, w.SHA256, w.OptimizerSHA256, c.views)
	}
	if o.BestTop1 != w.Best.Top1 || o.BestTop5 != w.Best.Top5 || int(o.BestEpoch) != w.BestEpoch {
		c.t.Errorf("best is %g/%g of epoch %d, want %g/%g of epoch %d", o.BestTop1, o.BestTop5, o.BestEpoch, w.Best.Top1, w.Best.Top5, w.BestEpoch)
	}
}

func TestResultIsIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, c := range []struct {
		model   string
		workers []int
	}{
		{job.ModelSimpleNet, []int{2, 3, 4}},
		{job.ModelSceneNet, []int{3}},
		{job.ModelSimpleViT, []int{3}},
	} {
		s := testjob.Short(t, c.model, 4)
		s.Epochs = 1
		if c.model != job.ModelSimpleViT {
			s.ImageSize = "48" // SceneNet's batch norm fails on a single 32 px image.
		}
		w := standaloneResult(t, s, p)
		for _, n := range c.workers {
			t.Run(fmt.Sprintf("%s by %d", c.model, n), func(t *testing.T) {
				c := newTestCluster(t, s, p)
				for range n {
					c.add(nil)
				}
				c.join()
				c.checkResult(w)
			})
		}
	}
}

// Workers with device buffers, as on a GPU, train together with one that has host buffers.
func TestDeviceBuffersAreBitIdentical(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, model := range []string{job.ModelSceneNet, job.ModelSimpleNet} {
		s := testjob.Short(t, model, 4)
		s.Epochs, s.ImageSize = 1, "48"
		c := newTestCluster(t, s, p)
		c.add(nil)
		c.onGPU = true
		c.add(nil)
		c.add(nil)
		c.join()
		c.checkResult(standaloneResult(t, s, p))
	}
}
