package bench

import (
	"errors"
	"strings"
	"testing"

	"mp/ops"
	"mp/run/job"
)

func TestMeasureAdversarialTraining(t *testing.T) {
	t.Parallel()
	base := withImages(t, stepSpec{Model: job.ModelSimpleNet, Mode: ModeChannelsLast, CUDA: -1, Batch: 4, Size: 32, Threads: 1, Workers: 1, Shards: 2,
		AdvPrecision: job.BF16}) // ignored by strategies without an attack pass
	for _, base.Strategy = range []string{job.AdversarialNone, job.AdversarialPGD, job.AdversarialFree} {
		base.Dir = t.TempDir()
		times := measureInProcess(t, base)
		if len(times.Seconds) == 0 || times.CPU <= 0 {
			t.Errorf("%s: got %+v, want seconds and CPU time", base.Strategy, times)
		}
		if n := len(times.Seconds); base.Strategy == job.AdversarialFree && n%8 != 0 {
			t.Errorf("free training took %d updates, want whole batches of 8", n)
		}
	}
}

func TestBenchTrainingShardsIndependentOfWorkers(t *testing.T) {
	o := TrainingOptions{Models: []string{job.ModelSimpleNet}, Strategies: []string{job.AdversarialPGD}, Size: 64, Workers: 2}
	s, err := o.baseSpec(Host{}, AttackOptions{StepOptions: StepOptions{stepSpec: stepSpec{Batch: 50, Seconds: 1}, Repetitions: 1, Device: job.DeviceCPU}})
	if err != nil || s.Shards != 2 || s.Threads != 1 {
		t.Errorf("got %+v and error %v, want 2 shards and 1 thread", s, err)
	}
}

func TestBenchTrainingUsesTheDevice(t *testing.T) {
	for _, c := range []struct {
		name, device         string
		workers              int
		wantGPU, wantWorkers int
		wantWarning, wantErr bool
	}{
		{name: "a GPU", device: "1", wantGPU: 1, wantWorkers: 1},
		{name: "a missing GPU", device: "7", workers: 1, wantErr: true},
		{name: "several workers", device: job.DeviceAuto, workers: 2, wantGPU: ops.CPU, wantWorkers: 2},
		{name: "both", device: "1", workers: 2, wantGPU: ops.CPU, wantWorkers: 2, wantWarning: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stderr strings.Builder
			pickGPU := func(device string) (int, error) {
				if device != "1" {
					return 0, errors.New("no such GPU")
				}
				return 1, nil
			}
			h := Host{Stderr: &stderr, PickGPU: pickGPU}
			o := TrainingOptions{Size: 64, Workers: c.workers}
			s, err := o.baseSpec(h, AttackOptions{StepOptions: StepOptions{stepSpec: stepSpec{Batch: 50}, Repetitions: 1, Device: c.device}})
			if (err != nil) != c.wantErr {
				t.Fatalf("got the error %v, want one: %t", err, c.wantErr)
			}
			if c.wantErr {
				return
			}

			if s.CUDA != c.wantGPU {
				t.Errorf("got the GPU %d, want %d", s.CUDA, c.wantGPU)
			}
			if o.Workers != c.wantWorkers {
				t.Errorf("got %d workers, want %d", o.Workers, c.wantWorkers)
			}
			if hasWarning := stderr.Len() > 0; hasWarning != c.wantWarning {
				t.Errorf("got the warning %q, want one: %t", &stderr, c.wantWarning)
			}
		})
	}
}

// The method and the built-in strategy are measured on the same data path.
func TestMeasureTrainingMethod(t *testing.T) {
	t.Parallel()
	spec := withImages(t, stepSpec{Model: job.ModelSimpleNet, Mode: ModeChannelsLast, CUDA: -1, Batch: 2, Size: 32, Threads: 1, Strategy: job.AdversarialTRADES})
	builtIn, err := spec.jobSpec()
	if err != nil {
		t.Fatal(err)
	}
	spec.Method = "../../test/pretendgpu/testdata/trades.json"
	if j, err := spec.jobSpec(); err != nil || j.MethodGraph == "" || j.Adversarial == job.AdversarialTRADES || j.Augment != builtIn.Augment {
		t.Errorf("the job has the method %q, the strategy %q and the augmentation %q; error %v", j.TrainingMethod, j.Adversarial, j.Augment, err)
	}
	if times := measureInProcess(t, spec); len(times.Seconds) == 0 || times.CPU <= 0 {
		t.Errorf("got %+v, want seconds and CPU time", times)
	}
}
