package worker

import (
	"context"
	"errors"
	"testing"

	"mp/run/job"
	"mp/test/testjob"
)

// The job has all options that add state or randomness to an attack. Its result is unchanged by
// more workers, a worker's death, and a resume before AWP starts.
func TestAttackOptionsAreDeterministic(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Short(t, "resnet8", 3)
	s = testjob.Adversarial(t, s, job.AdversarialAPGD)
	s.ImageSize, s.BatchSize, s.Mixup, s.AdvClean = "16", 15, .8, .2
	s.AdvNorm, s.AdvEps, s.AdvStepSize, s.AdvInit = job.AdvL2, "0.5", "1", job.InitUniform
	s.AdvBatchNorm, s.AdvAWP, s.AdvAWPStart = job.NormUpdate, .01, 1
	expected := standaloneResult(t, s, p)

	c := newTestCluster(t, s, p)
	for range 3 {
		c.add(onceAt(2, moment{"during", 4}, c.kill))
	}
	c.join()
	if c.checkResult(expected); len(c.views) < 2 {
		t.Errorf("no worker died; views: %v", c.views)
	}

	dir := t.TempDir()
	w := newStandaloneWorker(t, s, dir, p, discardSink{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := w.engine.replica
	r.Env.OnProgress = func() {
		if r.State.Position.Step == 2 {
			cancel()
		}
	}
	if _, err := w.Run(ctx); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	s.Resume = dir
	if got, err := runJob(t, s, dir, p, 0); err != nil || got.SHA256 != expected.SHA256 {
		t.Errorf("resumed: weights %.8s, %v; want %.8s", got.SHA256, err, expected.SHA256)
	}
}
