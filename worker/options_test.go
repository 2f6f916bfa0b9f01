package worker

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
)

// optionJobs returns jobs whose options change how an update is computed.
func optionJobs(t *testing.T, p testjob.Packs) map[string]job.Spec {
	t.Helper()
	weighted := testjob.Cheap(t)
	weighted.Epochs, weighted.ClassWeights, weighted.LabelSmoothing = 1, `{"0":0.5,"1":3,"2":1,"3":0.1}`, .1

	balanced := testjob.Cheap(t)
	balanced.Epochs, balanced.Sampling = 1, job.SamplingBalanced

	mixed := weighted
	mixed.Mixup = .2

	attacked := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialPGD)
	attacked.Epochs, attacked.ClassWeights, attacked.AdvSteps = 1, job.WeightsBalanced, 1

	first := testjob.Short(t, job.ModelSceneNet, 2)
	first.Epochs, first.ImageSize = 1, "48"
	dir := t.TempDir()
	if _, err := runJob(t, first, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	tuned := first
	tuned.Shards, tuned.Init, tuned.Freeze, tuned.HeadLRFactor, tuned.Seed = 4, dir, "stem,layer[123]", 10, 9
	muon := withMuon(tuned)
	muon.Freeze = "stem,layer[34]"
	return map[string]job.Spec{
		"class weights": weighted, "class weights and mixup": mixed, "class weights under attack": attacked, "balanced sampling": balanced,
		"frozen layers": tuned, "muon with frozen layers": muon, "muon under attack": withMuon(attacked),
	}
}

func withMuon(s job.Spec) job.Spec {
	s.Optimizer, s.LR, s.Momentum, s.NSSteps, s.AuxLRFactor, s.EMA = job.Muon, .02, .8, 3, 2, .9
	return s
}

func TestOptionsAreIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for name, s := range optionJobs(t, p) {
		t.Run(name, func(t *testing.T) {
			w := standaloneResult(t, s, p)
			for _, n := range []int{2, 3} {
				c := newTestCluster(t, s, p)
				for i := range n {
					if i == 2 { // The third worker dies.
						c.add(onceAt(3, moment{"during", 2}, c.kill))
					} else {
						c.add(nil)
					}
				}
				c.join()
				c.checkResult(w)
				if n == 3 && len(c.views) < 2 {
					t.Errorf("no worker died; views: %v", c.views)
				}
			}
		})
	}
}

func TestFrozenLayersDoNotChange(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := optionJobs(t, p)["frozen layers"]
	dir := t.TempDir()
	if _, err := runJob(t, s, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	before, err := checkpoint.Read(s.Init)
	if err != nil {
		t.Fatal(err)
	}
	after, err := checkpoint.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	frozen, trained := 0, 0
	for _, was := range network.ValidationWeights(before) {
		now, ok := checkpoint.Find(after.Model, was.Name)
		if !ok {
			t.Errorf("%s is missing", was.Name)
			continue
		}
		if strings.HasSuffix(was.Name, "num_batches_tracked") {
			continue
		}
		same := bytes.Equal(was.Data, now.Data)
		if isFrozen := !strings.HasPrefix(was.Name, "layer4") && !strings.HasPrefix(was.Name, "fc"); isFrozen {
			frozen++
			if !same {
				t.Errorf("%s is frozen and has changed", was.Name)
			}
		} else if !same {
			trained++
		}
	}
	if frozen == 0 || trained < 8 {
		t.Errorf("%d tensors are frozen and %d have changed", frozen, trained)
	}
	for _, o := range after.Optimizer {
		if strings.Contains(o.Name, "stem") {
			t.Errorf("the optimizer has state for the frozen %s", o.Name)
		}
	}
}

// plateauJob returns a job that learns nothing, so it stops early, after the third of six epochs.
func plateauJob(t *testing.T) job.Spec {
	s := testjob.Cheap(t)
	s.Epochs, s.LR, s.EarlyStop, s.EMA = 6, 1e-12, 2, 0
	s.Schedule = job.ScheduleConstant // A cosine would rise to 1e-8, which can lower the loss.
	return s
}

func TestEarlyStopping(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := plateauJob(t)
	w := standaloneResult(t, s, p)
	if w.Epochs != 3 || w.BestEpoch != 1 {
		t.Fatalf("stopped after epoch %d with best epoch %d; want 3 and 1", w.Epochs, w.BestEpoch)
	}
	for i, m := range []moment{{"during", 8}, {"validate", 18}, {"validated", 18}, {"agree", 18}} {
		if !testenv.IsLong() && i%2 == 0 {
			continue
		}
		t.Run(fmt.Sprintf("one dies %s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			for range 3 {
				c.add(onceAt(2, m, c.kill))
			}
			c.join()
			c.checkResult(w)
			if o := c.outcome(); o.Epochs != 3 {
				t.Errorf("stopped after epoch %d, want 3", o.Epochs)
			}
		})
	}
	for _, m := range []moment{{"after", 14}, {"validated", 18}} {
		t.Run(fmt.Sprintf("one joins %s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			c.add(onceAt(1, m, func(*testWorker) {
				c.add(nil)
				c.join()
			}))
			c.add(nil)
			c.join()
			c.checkResult(w)
		})
	}
}

// Resuming without --early-stop gives the same result as a run that never had that option.
func TestResumeAfterEarlyStop(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := plateauJob(t)
	dir := t.TempDir()
	if _, err := runJob(t, s, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	again, err := runJob(t, withResume(s, dir), dir, p, 0)
	if err != nil || again.Epochs != 3 {
		t.Errorf("resumed with the same options: %v, stopped after epoch %d, want 3", err, again.Epochs)
	}
	s.EarlyStop = 0
	w := standaloneResult(t, s, p)
	got, err := runJob(t, withResume(s, dir), dir, p, 0)
	if err != nil || got.Epochs != 6 || got.SHA256 != w.SHA256 {
		t.Errorf("resumed without --early-stop: %v, %d epochs, weights %.8s; want 6, %.8s", err, got.Epochs, got.SHA256, w.SHA256)
	}
}

func withResume(s job.Spec, dir string) job.Spec {
	s.Resume = dir
	return s
}
