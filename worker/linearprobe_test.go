package worker

import (
	"errors"
	"testing"

	"mp/data/pack"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testjob"
)

func withFinetuning(s job.Spec) job.Spec {
	s.Recipe, s.LinearProbe, s.FreezeStats, s.LayerDecay, s.ImageSize, s.ValSize = job.RecipeFinetune, true, true, .8, "32", "32"
	s.Optimizer, s.LR, s.Momentum, s.Nesterov = job.AdamW, 1e-4, 0, false
	return s
}

func TestFinetuningIsBitIdenticalAfterFaults(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	attacked := withFinetuning(testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialNFGSM))
	balanced := withFinetuning(testjob.Cheap(t))
	balanced.Sampling = job.SamplingBalanced
	for name, s := range map[string]job.Spec{"under attack": attacked, "balanced": balanced} {
		expected := standaloneResult(t, s, p)
		c := newTestCluster(t, s, p)
		c.add(nil)
		c.add(nil)
		reports := 0
		c.add(nil).onProgress = func(h *testWorker) {
			if reports++; reports == 4 { // while it computes features
				c.kill(h)
			}
		}
		c.join()
		if c.checkResult(expected); len(c.views) < 2 {
			t.Errorf("%s: no worker died; views: %v", name, c.views)
		}
		dir := t.TempDir()
		if _, err := runJob(t, s, dir, p, 8); !errors.Is(err, ErrStopped) {
			t.Fatalf("%s: %v", name, err)
		}
		if got, err := runJob(t, withResume(s, dir), dir, p, 0); err != nil || got.SHA256 != expected.SHA256 || got.BestEpoch != expected.BestEpoch {
			t.Errorf("%s, resumed: weights %.8s, best epoch %d, %v; want %.8s, %d", name, got.SHA256, got.BestEpoch, err, expected.SHA256, expected.BestEpoch)
		}
	}
}

func TestFinetuningKeepsStatisticsAndTheBetterEpoch(t *testing.T) {
	t.Parallel()
	p, dir := testjob.Images(t), t.TempDir()
	s := withFinetuning(testjob.Short(t, job.ModelSceneNet, 1))
	s.LR, s.EMA = .3, 0 // destroys the probe's solution
	got, err := runJob(t, s, dir, p, 0)
	if err != nil || got.BestEpoch != 1 {
		t.Fatalf("best epoch %d, %v; want the probe's", got.BestEpoch, err)
	}
	last, err := checkpoint.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	variance, _ := checkpoint.Find(last.Model, "stem.1.running_var")
	scale, _ := checkpoint.Find(last.Model, "stem.1.weight")
	if variance.Float32s()[0] != 1 || scale.Float32s()[0] == 1 {
		t.Errorf("running variance %v and weight %v: want only the weight to change from 1", variance.Float32s()[0], scale.Float32s()[0])
	}
}

// The probe's epoch has no steps, but is reported like any other.
func TestProbeEpochReportsMetrics(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := withFinetuning(testjob.Short(t, job.ModelSceneNet, 1))
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	s.Epochs, s.Warmup = 1, 0
	w, err := New(t.Context(), Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: t.TempDir(), Device: device, Sink: stopAt{}})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if _, err := w.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := w.engine.replica.State.History.Ledger.TrainingMetrics().Epoch.Score(); !(got.Loss > 0) || got.Top1 < 25 {
		t.Errorf("the probe's epoch scores %+v", got)
	}
}
