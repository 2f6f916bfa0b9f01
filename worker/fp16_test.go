package worker

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"testing"

	"mp/model/optim"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testenv"
	"mp/test/testjob"
)

// fp16Job returns a short fp16 job whose small batches overflow in the first updates.
func fp16Job(t *testing.T, model string) job.Spec {
	s := testjob.Short(t, model, 2)
	s.Precision, s.ImageSize, s.EMA, s.PrintFreq = job.FP16, "32", .9, 1000
	s.Epochs, s.BatchSize = 1, 4                                          // with 8 images, it depends on the CPU whether any update overflows
	s.Antialias = false                                                   // smoother images do not overflow
	s.Optimizer, s.LR, s.Momentum, s.Nesterov = job.AdamW, .001, 0, false // AdamW depends on the step count
	return s
}

// readCounter returns an int64 from the optimizer state of a run's latest checkpoint. It also
// checks that no tensor has overflowed.
func readCounter(t *testing.T, dir, name string) int {
	t.Helper()
	state, err := checkpoint.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range slices.Concat(state.Model, state.Optimizer) {
		if x.DType == checkpoint.F32 && slices.ContainsFunc(x.Float32s(), func(v float32) bool { return !(math.Abs(float64(v)) < 1e12) }) {
			t.Errorf("an overflow has reached %s", x.Name)
		}
	}
	x, ok := checkpoint.Find(state.Optimizer, name)
	if !ok {
		t.Fatalf("the checkpoint has no %s", name)
	}
	return int(binary.LittleEndian.Uint64(x.Data))
}

func TestFP16SkipsTheSameStepsOnAnyWorkersAndThroughResume(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	jobs := map[string]job.Spec{"natural": fp16Job(t, job.ModelSceneNet)}
	for _, strategy := range testjob.Strategies() {
		if testenv.IsLong() {
			s := testjob.Adversarial(t, fp16Job(t, job.ModelSceneNet), strategy)
			s.AdvAWP = .005
			jobs[strategy] = s
		}
	}
	for name, s := range jobs {
		t.Run(name, func(t *testing.T) {
			w := standaloneResult(t, s, p)
			for workers := 1; workers <= 2; workers++ { // A single worker runs one step ahead of its reports.
				c := newTestCluster(t, s, p)
				c.onGPU = true
				for range workers {
					c.add(nil)
				}
				c.join()
				c.checkResult(w)
			}
			dir, again := t.TempDir(), s
			again.PrintFreq = 1
			if _, err := runJob(t, again, dir, p, 2); !errors.Is(err, ErrStopped) {
				t.Fatal(err)
			}
			again.Resume = dir
			if got, err := runJob(t, again, dir, p, 0); err != nil || got.SHA256 != w.SHA256 {
				t.Errorf("resumed: weights %s, %v; want %s", got.SHA256, err, w.SHA256)
			}
			skipped, steps := readCounter(t, dir, "scaler.skipped"), readCounter(t, dir, "step")
			if scale := readCounter(t, dir, "scaler.log2_scale"); skipped == 0 || steps == 0 || scale != 16-skipped {
				t.Errorf("%d updates skipped, %d applied, scale 2^%d: want some of each, and the scale halved for each skip", skipped, steps, scale)
			}
		})
	}
}

func TestCollapsedLossScaleFailsRun(t *testing.T) {
	t.Parallel()
	s := fp16Job(t, job.ModelSimpleNet)
	s.LR, s.Warmup, s.BatchSize = 1000, 0, 2
	if _, err := runJob(t, s, t.TempDir(), testjob.Images(t), 0); !errors.Is(err, optim.ErrScaleCollapsed) || !errors.Is(err, ErrDiverged) {
		t.Errorf("got %v, want a collapsed loss scale", err)
	}
}
